name: Bug report
description: Something does not work as documented
body:
  - type: markdown
    attributes:
      value: |
        Do not report vulnerabilities here. See SECURITY.md instead.
  - type: textarea
    id: what
    attributes:
      label: What happened, and what did you expect?
      description: Steps to reproduce it, ideally as code. With `chitchat::testing`, a seed repeats the same run.
    validations:
      required: true
  - type: textarea
    id: cluster
    attributes:
      label: Version, transport and cluster size
      description: Include the operating system, and whether there are containers or NAT between the nodes. If versions differ between nodes, list them.
      placeholder: 0.5.0, QUIC, 12 nodes on Kubernetes, Linux 6.8
    validations:
      required: true
  - type: textarea
    id: log
    attributes:
      label: Log
      description: From all affected nodes, with `RUST_LOG=chitchat=debug`, starting before the problem. If the state is wrong, include a snapshot as JSON.
      render: text

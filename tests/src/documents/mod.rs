//! Checks the documents of the repository, and compiles their examples.

#[cfg(test)]
mod binary_values;
#[cfg(test)]
mod calls;
#[cfg(test)]
mod guide;
#[cfg(test)]
mod metrics;
#[cfg(test)]
mod migrating;
#[cfg(test)]
mod side_by_side;

#[cfg(doctest)]
mod examples {
    #[doc = include_str!("../../../README.md")]
    struct Readme;

    #[doc = include_str!("../../../chitchat/README.md")]
    struct LibraryReadme;

    #[doc = include_str!("../../../docs/guide.md")]
    struct Guide;

    #[doc = include_str!("../../../docs/calls.md")]
    struct Calls;

    #[doc = include_str!("../../../docs/custom-transports.md")]
    struct CustomTransports;

    #[doc = include_str!("../../../docs/map.md")]
    struct Map;

    #[doc = include_str!("../../../compat/migrating.md")]
    struct Migrating;

    #[doc = include_str!("../../../docs/prometheus.md")]
    struct Prometheus;

    #[doc = include_str!("../../../docs/testing.md")]
    struct Testing;
}

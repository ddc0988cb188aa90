//! The memory limit in the Kubernetes manifests.

const MANIFESTS: [&str; 2] = [
    include_str!("../../../../deploy/kubernetes/chitchat.yaml"),
    include_str!("../../../../deploy/kubernetes/cert-manager.yaml"),
];

/// The number that follows `prefix`.
#[track_caller]
fn number_after(prefix: &str, unit: &str, text: &str) -> u64 {
    let (_, rest) = text.split_once(prefix).unwrap_or_else(|| panic!("no {prefix}"));
    rest.split_once(unit).expect("the unit").0.parse().expect("a number")
}

#[test]
fn the_state_of_all_replicas_takes_at_most_half_of_the_memory_of_a_pod() {
    for manifest in MANIFESTS {
        let replicas = number_after("replicas: ", "\n", manifest);
        let memory = number_after("limits: { memory: ", "Mi", manifest);
        let state = number_after("CHITCHAT_LIMITS_MAX_BYTES_PER_NODE, value: ", "MiB", manifest);

        assert!(replicas * state <= memory / 2, "{replicas} x {state} MiB in {memory} MiB");
    }
}

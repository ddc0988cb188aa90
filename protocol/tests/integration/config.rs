//! Invalid configurations are rejected with a helpful error.

use std::assert_matches;
use std::time::Duration;

use chitchat_protocol::{Config, ConfigError, LinkLimits, Node, Timestamp};

fn rejected(change: impl FnOnce(&mut Config)) -> ConfigError {
    rejected_over(LinkLimits::default(), change)
}

fn rejected_over(link: LinkLimits, change: impl FnOnce(&mut Config)) -> ConfigError {
    let mut config = Config::new("cluster", "node");
    change(&mut config);
    Node::new(config, link, 1, Timestamp::ZERO).expect_err("the configuration cannot work")
}

#[test]
fn ids_must_be_there_and_not_too_long() {
    assert_eq!(rejected(|config| config.cluster_id = "".into()), ConfigError::EmptyClusterId);
    assert_eq!(rejected(|config| config.node_id = "".into()), ConfigError::EmptyNodeId);
    let long = "x".repeat(256);
    let error = rejected(|config| config.node_id = long.as_str().into());
    assert_eq!(error, ConfigError::NodeIdTooLong { len: 256, limit: 255 });
    let error = Config::new("c", "two\nlines").validate().unwrap_err();
    assert_eq!(error, ConfigError::NodeIdNotPrintable { node_id: "two\nlines".into() });
    let error = rejected(|config| config.cluster_id = long.as_str().into());
    assert_eq!(error, ConfigError::ClusterIdTooLong { len: 256, limit: 255 });
}

#[test]
fn a_link_that_cannot_carry_the_protocol_is_rejected() {
    for link in [LinkLimits::new(500, 65_507), LinkLimits::new(1_400, 1_200)] {
        let error = rejected_over(link, |_| {});
        assert_matches!(error, ConfigError::LinkTooSmall { .. });
        assert!(error.to_string().contains("at least 1024"), "{error}");
    }
}

#[test]
fn every_gossip_interval_works_without_other_settings() {
    // The defaults must fit together for any interval.
    for seconds in [1, 5, 6, 60, 3_600] {
        for phi_threshold in [1.0, 8.0, 1_000.0] {
            let mut config = Config::new("cluster", "node");
            config.gossip_interval = Duration::from_secs(seconds);
            config.phi_threshold = phi_threshold;
            assert_eq!(config.validate(), Ok(()), "{seconds} s, {phi_threshold}");
        }
    }
}

#[test]
fn settings_that_do_not_fit_together_are_both_named_with_what_is_needed() {
    type Change = fn(&mut Config, Duration);
    let cases: [(&str, Change); 3] = [
        ("max_interval", |config, value| config.max_interval = Some(value)),
        ("marked_for_deletion_grace_period", |config, value| {
            config.marked_for_deletion_grace_period = value;
        }),
        ("dead_node_grace_period", |config, value| config.dead_node_grace_period = Some(value)),
    ];
    for (name, change) in cases {
        let with = |value| {
            let mut config = Config::new("cluster", "node");
            config.gossip_interval = Duration::from_secs(20);
            change(&mut config, value);
            config.validate()
        };
        let error = with(Duration::from_secs(10)).expect_err(name);
        let text = error.to_string();
        assert!(text.contains(name) && text.contains("gossip_interval of 20s"), "{text}");
        let ConfigError::TooShort { needed, .. } = error else { panic!("{error}") };
        assert_eq!(with(needed), Ok(()), "{name}");
        assert!(with(needed - Duration::from_millis(1)).is_err(), "{name} may be below {needed:?}");
    }
}

#[test]
fn addresses_that_name_no_host_are_not_advertised() {
    for addr in ["0.0.0.0:7280", "[::]:7280", "10.0.0.1:0", "224.0.0.1:7280"] {
        let addr = addr.parse().expect("an address");
        let error = rejected(|config| config.advertise_addrs = vec![addr]);
        assert_matches!(error, ConfigError::BadAdvertiseAddr { .. });
    }
    let nine = (1..=9).map(|host| ([10, 0, 0, host], 7280).into()).collect();
    let error = rejected(|config| config.advertise_addrs = nine);
    assert_eq!(error, ConfigError::TooManyAdvertiseAddrs { count: 9 });
}

#[test]
fn numbers_out_of_their_range_are_named() {
    type Change = fn(&mut Config);
    let cases: [(&str, Change); 10] = [
        ("gossip_interval", |config| config.gossip_interval = Duration::from_millis(1)),
        ("fanout", |config| config.fanout = 0),
        ("push_fanout", |config| config.push_fanout = 17),
        ("push_delay", |config| config.push_delay = Duration::ZERO),
        ("push_delay", |config| config.push_delay = Duration::from_secs(2)),
        ("push_bytes_per_second", |config| config.push_bytes_per_second = 0),
        ("phi_threshold", |config| config.phi_threshold = f64::NAN),
        ("shared_silence_grace_period", |config| {
            config.shared_silence_grace_period = Some(Duration::MAX);
        }),
        ("limits.max_nodes", |config| config.limits.max_nodes = 1),
        ("generation_id", |config| config.generation_id = Some(u64::MAX)),
    ];
    for (name, change) in cases {
        let error = rejected(change);
        assert_matches!(&error, ConfigError::OutOfRange { field, .. } if *field == name);
    }
}

#[test]
fn the_largest_limit_for_values_does_not_overflow() {
    let mut config = Config::new("cluster", "node");
    config.limits.max_value_len = usize::MAX;
    let mut node = Node::new(config, LinkLimits::default(), 1, Timestamp::ZERO).unwrap();

    assert!(node.set("key", "value", Timestamp::ZERO).unwrap().is_some());
}

#[test]
fn initial_key_values_are_checked_like_writes() {
    let error = rejected(|config| {
        config.initial_key_values = vec![("big".into(), "x".repeat(70_000))];
    });
    assert_matches!(error, ConfigError::InitialKeyValue { .. });
    assert!(error.to_string().contains("limit"), "{error}");
    let error = rejected(|config| {
        config.limits.max_keys_per_node = 50;
        config.initial_key_values = (0..51).map(|key| (key.to_string(), "v".into())).collect();
    });
    assert!(error.to_string().contains("`limits.max_keys_per_node` (50)"), "{error}");
}

#[test]
fn a_generation_may_be_a_time_in_any_usual_unit_or_a_small_number() {
    let wall_clock_ms = 1_800_000_000_000;
    let day_ms = 24 * 3_600 * 1_000;
    for (unit, per_ms) in [("ms", 1), ("µs", 1_000), ("ns", 1_000_000)] {
        let of = |ms: u64| {
            let mut config = Config::new("cluster", "node");
            config.wall_clock_ms = wall_clock_ms;
            config.generation_id = Some(ms * per_ms);
            config.validate()
        };
        assert_eq!(of(wall_clock_ms + day_ms), Ok(()), "{unit}");
        let error = of(wall_clock_ms + day_ms + 1).expect_err(unit);
        assert!(error.to_string().contains("a day ahead"), "{error}");
    }
    let accepts = |generation_id| {
        let mut config = Config::new("cluster", "node");
        config.wall_clock_ms = wall_clock_ms;
        config.generation_id = Some(generation_id);
        config.validate().is_ok()
    };
    let seconds = (wall_clock_ms + day_ms) / 1_000;
    assert!(accepts(seconds) && !accepts(seconds + 1));
    assert!([0, 1, 1_000_000].into_iter().all(accepts));
}

#[test]
fn a_generation_from_the_future_is_rejected_where_others_would_reject_it() {
    let error = rejected(|config| {
        config.wall_clock_ms = 1_800_000_000_000;
        config.generation_id = Some(1_900_000_000_000);
    });
    assert!(error.to_string().contains("a day ahead"), "{error}");
    let mut config = Config::new("cluster", "node");
    config.wall_clock_ms = 1_800_000_000_000;
    config.generation_id = Some(1_900_000_000_000);
    config.reject_future_generations = false;
    config.validate().expect("a cluster with generations of its own");
}

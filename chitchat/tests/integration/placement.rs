//! Rendezvous hashing.

use chitchat::rank;

const NAMES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

fn order(key: &str, weights: [u32; 8]) -> String {
    rank(key, NAMES.into_iter().zip(weights)).map(|(name, _)| name).collect()
}

/// Computed with OpenSSL's SipHash and a floating-point logarithm. Never change them.
#[test]
fn ranks_match_the_golden_values() {
    for (key, equal, weighted) in [
        ("", "dbecgfah", "dgbecfha"),
        ("leader", "hbefdagc", "hfegbdca"),
        ("shard/42", "efgdachb", "efgdchab"),
        ("schlüssel, longer than one block", "dhabfecg", "dhbfeagc"),
    ] {
        assert_eq!(rank(key, NAMES).collect::<String>(), equal);
        assert_eq!(rank(key, NAMES.into_iter().rev()).collect::<String>(), equal);
        assert_eq!(order(key, [1, 2, 3, 4, 5, 6, 7, 8]), weighted);
    }
}

#[test]
fn shares_are_proportional_to_weights() {
    const KEYS: u32 = 20_000;
    for weights in [[1; 8], [0, 1, 1, 2, 3, 5, 20, 100]] {
        let owners: String =
            (0..KEYS).map(|key| order(&key.to_string(), weights).remove(0)).collect();
        let total: u32 = weights.iter().sum();
        for (name, weight) in NAMES.into_iter().zip(weights) {
            let expected = f64::from(KEYS * weight) / f64::from(total);
            let count = owners.matches(name).count() as f64;
            assert!((count - expected).abs() <= 4.0 * expected.sqrt(), "{name}: {count}");
        }
    }
}

#[test]
fn a_node_that_comes_goes_or_grows_never_reorders_the_others() {
    for key in (0..1_000).map(|key| format!("shard/{key}")) {
        for mut weights in [[0, 2, 2, 2, 2, 2, 2, 2], [0, 1, 2, 3, 4, 5, 6, u32::MAX]] {
            let others = order(&key, weights);
            let mut last_place = NAMES.len();
            for weight in [1, 2, 50, u32::MAX] {
                weights[0] = weight;
                let all = order(&key, weights);
                assert_eq!(all.replace('a', ""), others);
                let place = all.find('a').unwrap();
                assert!(place <= last_place);
                last_place = place;
            }
        }
    }
    assert_eq!(order("key", [0; 8]), "");
}

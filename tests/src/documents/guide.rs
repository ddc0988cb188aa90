//! The guide is also a page of rustdoc, where links to other files would lead nowhere.

const GUIDE: &str = include_str!("../../../docs/guide.md");
const MODULE: &str = include_str!("../../../chitchat/src/guide.rs");

#[test]
fn every_link_of_the_guide_has_a_target_in_rustdoc() {
    for target in GUIDE.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
        assert!(
            target.starts_with('#') || target.starts_with("https://"),
            "write the link to {target} as [text][page-NAME], and define it in guide.rs too"
        );
    }
    let defined = GUIDE.lines().filter(|line| line.starts_with("[page-"));
    let names: Vec<&str> = defined.filter_map(|line| line.split(' ').next()).collect();
    assert!(!names.is_empty());
    for name in names {
        assert!(MODULE.contains(name), "chitchat/src/guide.rs does not define {name}");
    }
}

//! Private code that two crates need, and that neither may export.

#[test]
fn the_library_and_compat_wake_their_tasks_in_the_same_way() {
    let library = include_str!("../../chitchat/src/stealable.rs");
    assert_eq!(library, include_str!("../../compat/src/stealable.rs"));
}

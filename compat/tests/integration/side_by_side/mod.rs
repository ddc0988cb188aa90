//! Runs one source file on chitchat 0.13.0 and on this crate. Both must pass the same assertions.
#![allow(clippy::duplicate_mod)]

#[path = "."]
mod on_compat {
    use chitchat_compat as api;
    mod program;
}

#[path = "."]
mod on_original {
    use chitchat_original as api;
    mod program;
}

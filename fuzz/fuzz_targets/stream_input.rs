//! See `chitchat_fuzz::stream_input`.
#![cfg_attr(fuzzing, no_main)]

chitchat_fuzz::target!(stream_input);

//! See `chitchat_fuzz::map_text`.
#![cfg_attr(fuzzing, no_main)]

chitchat_fuzz::target!(map_text);

//! See `chitchat_fuzz::map_file`.
#![cfg_attr(fuzzing, no_main)]

chitchat_fuzz::target!(map_file);

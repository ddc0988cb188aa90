//! See `chitchat_fuzz::map_exchange`.
#![cfg_attr(fuzzing, no_main)]

chitchat_fuzz::target!(map_exchange);

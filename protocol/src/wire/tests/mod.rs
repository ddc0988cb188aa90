//! Tests of the codec.

mod properties;

//! Credentials that are the same in every run.
//!
//! Keys and signatures are part of the node's messages. Other bytes would change how those compress,
//! and with that the packets that are lost.

use std::sync::{Arc, Mutex, PoisonError};

use chitchat::tls::TlsConfig;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use rustls::crypto::{CryptoProvider, GetRandomFailed, SecureRandom, aws_lc_rs};

/// A secret yields Ed25519 keys, whose signatures need no randomness.
const SECRET: &str = "3f9a1c7e5b2d48f06a91c3e7d5b8402f1e6c9a7b3d5f8e20c4a6b1d9f7e35a80";

/// Returns credentials for any node. The key that signs its state follows from `seed`.
#[must_use]
pub fn identity(seed: u64) -> TlsConfig {
    // rustls requires a static reference.
    let secure_random = Box::leak(Box::new(Seeded(Mutex::new(SmallRng::seed_from_u64(seed)))));
    let provider = Arc::new(CryptoProvider { secure_random, ..aws_lc_rs::default_provider() });

    let builder = TlsConfig::builder().secret(SECRET).crypto_provider(provider);
    builder.build().expect("the secret is valid")
}

#[derive(Debug)]
struct Seeded(Mutex<SmallRng>);

impl SecureRandom for Seeded {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), GetRandomFailed> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).fill_bytes(bytes);
        Ok(())
    }
}

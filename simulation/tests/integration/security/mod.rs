//! Forged, invalid and malicious messages.

mod binding;
mod compression;
mod forged_refusals;
mod hostile;
mod malicious;
mod spoofing;

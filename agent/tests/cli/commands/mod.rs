//! Commands that read and write through a running agent.

mod basics;
mod broadcast;
mod document;
mod inputs;
mod joining;
mod keys;
mod pipes;

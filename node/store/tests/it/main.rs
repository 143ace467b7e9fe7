//! Tests through the public interface: encrypted files, and the data that a killed process leaves.

mod encryption;
mod kill;

//! The commands on keys, run without a node: golden scripts and random programs over one harness.

mod compressed;
mod golden;
mod harness;
mod hyperloglog;
mod json;
mod pieces;
mod random;
mod replay;
mod undo;

//! A simulated disk that knows what is durable, and the enumeration of what a crash may leave of it.
//!
//! [`SimDisk`] journals every operation. [`Replay`] steps through a journal and at every point gives
//! [`images`](Replay::image): disks as a crash there may leave them. The model is harsher than any file
//! system we know: unsynced bytes may be missing or rubbish in any sector, a file may have any intermediate
//! length, and creations, renames and removals may be lost individually, in any order.
//!
//! With [`campaign`] it runs random work on a log and checks the recovery of every image.

pub mod campaign;
mod disk;
pub mod flips;
mod image;
pub mod model;
pub mod work;

pub use disk::{Fault, SimDisk};
pub use image::{Image, Replay};

//! A private disk and clock for a node, which can be filled and set without affecting the host.
//!
//! The disk is a small in-memory file system. The clock is the host's plus an offset read from a file: a
//! preloaded library overrides the wall clock in the node's process, and no other clock.

use crate::Result;
use crate::network::feed;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

const DISK_MEGABYTES: usize = 192;
const CLOCK_SOURCE: &str = include_str!("machine/clock.c");

/// The disk and the clock of one node.
pub struct Machine {
    dir: PathBuf,
}

impl Machine {
    /// With an empty disk and the right time, in a directory that exists.
    pub fn new(dir: &Path) -> Result<Machine> {
        let machine = Machine { dir: dir.to_path_buf() };
        machine.set_clock(0)?;
        let library = machine.library().display().to_string();
        feed("cc", &["-shared", "-fPIC", "-O2", "-x", "c", "-", "-o", &library], CLOCK_SOURCE)?;
        fs::create_dir_all(machine.disk())?;
        let (size, disk) = (format!("size={DISK_MEGABYTES}m"), machine.disk().display().to_string());
        feed("mount", &["-t", "tmpfs", "-o", &size, "hypercache", &disk], "")?;
        Ok(machine)
    }

    /// The directory that is the disk.
    pub fn disk(&self) -> PathBuf {
        self.dir.join("disk")
    }

    /// The command prefix that gives a program this clock.
    pub fn launcher(&self) -> Vec<String> {
        let (library, clock) = (self.library(), self.clock());
        vec![
            "env".to_owned(),
            format!("LD_PRELOAD={}", library.display()),
            format!("CLOCK_AHEAD={}", clock.display()),
        ]
    }

    /// Fills the disk.
    pub fn fill_disk(&self) -> Result<()> {
        let mut ballast = File::create(self.ballast())?;
        loop {
            match ballast.write(&[0; 4096]) {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Frees the disk space again.
    pub fn free_disk(&self) -> Result<()> {
        Ok(fs::remove_file(self.ballast())?)
    }

    /// Sets the clock `ahead_seconds` ahead of the real time, immediately.
    pub fn set_clock(&self, ahead_seconds: i64) -> Result<()> {
        // In place, because the node's process has this file memory-mapped.
        let mut file = File::options().create(true).write(true).truncate(false).open(self.clock())?;
        Ok(file.write_all(&ahead_seconds.to_ne_bytes())?)
    }

    fn ballast(&self) -> PathBuf {
        self.disk().join("ballast")
    }

    fn clock(&self) -> PathBuf {
        self.dir.join("clock")
    }

    fn library(&self) -> PathBuf {
        self.dir.join("clock.so")
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let disk = self.disk().display().to_string();
        if let Err(error) = feed("umount", &[&disk], "") {
            eprintln!("{error}");
        }
    }
}

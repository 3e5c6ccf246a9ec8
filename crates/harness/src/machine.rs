//! A disk and a clock of a node's own: the disk can run full, and the clock can be set, while the rest of this machine notices neither.
//!
//! The disk is a small file system in memory. The clock is the machine's, plus what a file says: a library that is loaded before all
//! others answers for the wall clock in the node's process, and for no other clock.

use crate::Result;
use crate::network::feed;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

const DISK_MEGABYTES: usize = 64;
const CLOCK_SOURCE: &str = include_str!("machine/clock.c");

/// The disk and the clock of one node.
pub struct Machine {
    dir: PathBuf,
}

impl Machine {
    /// With an empty disk and the right time, in a directory that exists.
    ///
    /// # Errors
    /// When there is no C compiler, or without the rights of root.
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

    /// What has to come before a program that is to have this clock.
    pub fn launcher(&self) -> Vec<String> {
        let (library, clock) = (self.library(), self.clock());
        vec![
            "env".to_owned(),
            format!("LD_PRELOAD={}", library.display()),
            format!("CLOCK_AHEAD={}", clock.display()),
        ]
    }

    /// Leaves no room on the disk.
    ///
    /// # Errors
    /// Those of the file system, apart from the one that is wanted.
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

    /// Makes room again.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn free_disk(&self) -> Result<()> {
        Ok(fs::remove_file(self.ballast())?)
    }

    /// Sets the clock so many seconds ahead of the right time, at once.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn set_clock(&self, ahead_seconds: i64) -> Result<()> {
        // In place: the node's process looks at this very file through its memory.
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

//! A file system in an image, which can fill up, grow and lose power. It needs root.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use tempfile::TempDir;

use crate::process::{data_directory, output};
use crate::wait::eventually;

/// A mounted file system.
pub struct Disk {
    /// Where it is mounted.
    pub path: PathBuf,
    image: PathBuf,
    is_xfs: bool,
    _home: TempDir,
}

impl Disk {
    /// Creates an `ext4` or `xfs` of about the smallest size that XFS allows.
    pub fn new(kind: &str) -> Self {
        Self::with_size(kind, 320 << 20)
    }

    /// Creates an `ext4` or `xfs` of this size.
    pub fn with_size(kind: &str, bytes: u64) -> Self {
        let home = data_directory();
        let (path, image) = (home.path().join("data"), home.path().join("image"));
        File::create(&image).unwrap().set_len(bytes).unwrap();
        let is_xfs = kind == "xfs";
        let options = if is_xfs {
            ["-q", "-K"]
        } else {
            ["-qm0", "-b4096"]
        };
        output(
            Command::new(format!("mkfs.{kind}"))
                .args(options)
                .arg(&image),
        );
        let disk = Self {
            path,
            image,
            is_xfs,
            _home: home,
        };
        disk.mount();
        disk
    }

    fn mount(&self) {
        fs::create_dir(&self.path).unwrap();
        output(
            Command::new("mount")
                .arg("-oloop")
                .args([&self.image, &self.path]),
        );
    }

    /// Returns a function that stops the file system without writing its cache or its journal, as
    /// xfstests does. The program for that is started now, so that the cut is not delayed.
    pub fn prepare_cut(&self) -> impl FnOnce() + use<> {
        let device = |path| fs::metadata(path).unwrap().dev();
        assert_ne!(device(&self.path), device(&self.image), "not mounted");
        let mut command = Command::new("xfs_io");
        command
            .arg("-x")
            .arg(&self.path)
            .stdin(Stdio::piped())
            .stdout(Stdio::null());
        let (child, probe) = (command.spawn(), self.path.join("probe"));
        move || {
            let mut child = child.unwrap();
            child
                .stdin
                .take()
                .unwrap()
                .write_all(b"shutdown\n")
                .unwrap();
            child.wait().unwrap();
            assert!(File::create(probe).is_err(), "the file system still works");
        }
    }

    /// Adds space while the file system is in use, as a storage driver does. An ext4 only gets back space
    /// of the ballast, because resizing it needs `CAP_SYS_RESOURCE`, which containers often lack.
    pub fn grow(&self, bytes: u64) {
        if !self.is_xfs {
            return self.free(bytes);
        }
        let image = File::options().write(true).open(&self.image).unwrap();
        image
            .set_len(image.metadata().unwrap().len() + bytes)
            .unwrap();
        let device = output(
            Command::new("losetup")
                .args(["-nO", "NAME", "-j"])
                .arg(&self.image),
        );
        output(Command::new("losetup").args(["-c", &device]));
        output(Command::new("xfs_growfs").arg(&self.path));
    }

    /// Unmounts the file system, and mounts it again.
    pub async fn reboot(&self) {
        self.unmount();
        // This also unmounts the copies in containers that have started meanwhile.
        fs::remove_dir(&self.path).unwrap();
        let devices = || output(Command::new("losetup").arg("-j").arg(&self.image));
        eventually("the image to be released", async || devices().is_empty()).await;
        self.mount();
    }

    /// Lazily, because a fork in another thread may hold one of its files for a moment.
    fn unmount(&self) {
        let _ = Command::new("umount").arg("-l").arg(&self.path).status();
    }

    /// The free bytes.
    pub fn available(&self) -> u64 {
        let volume = statvfs(&self.path).unwrap();
        volume.f_bavail * volume.f_frsize
    }

    fn ballast(&self) -> File {
        let path = self.path.join("ballast");
        File::options()
            .append(true)
            .create(true)
            .open(path)
            .unwrap()
    }

    /// Gives back up to so many bytes of what [`Self::leave`] and [`Self::fill`] have taken.
    pub fn free(&self, bytes: u64) {
        let file = self.ballast();
        let length = file.metadata().unwrap().len();
        file.set_len(length.saturating_sub(bytes)).unwrap();
        file.sync_all().unwrap();
    }

    /// Takes all free space but so many bytes, with the file `ballast`.
    pub fn leave(&self, bytes: u64) {
        let (file, excess) = (self.ballast(), self.available().saturating_sub(bytes));
        if excess > 0 {
            fallocate(
                &file,
                FallocateFlags::empty(),
                file.metadata().unwrap().len(),
                excess,
            )
            .unwrap();
        }
    }

    /// Takes all free space.
    pub fn fill(&self) {
        self.leave(2 << 20);
        let mut file = self.ballast();
        // A sync returns the blocks that were reserved for metadata.
        while file.write_all(&[1; 4096]).is_ok() {
            while file.write_all(&[1; 4096]).is_ok() {}
            file.sync_all().unwrap();
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.unmount();
    }
}

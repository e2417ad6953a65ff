//! A file system for one broker: ext4 with a journal, on a loop device whose image is in memory.

use std::{
    fs,
    path::PathBuf,
    process::{self, Command},
};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    disk::Device,
    failure::{Doing, Result},
    launcher::run_to_end,
};

use crate::rows::{Context, Figures};

/// Runs a row with a broker whose data is on a new volume of this size. The volume has no limits at first.
pub fn measure(
    context: &Context,
    kind: Kind,
    bytes: u64,
    work: impl FnOnce(&mut Broker, &Volume, &mut Figures) -> Result<()>,
) -> Result<Figures> {
    let prepared = context.prepare(kind)?;
    let volume =
        Volume { image: format!("/dev/shm/ottla-bench-{}", process::id()).into(), dir: prepared.data() };
    fs::create_dir(&volume.dir).doing("create the data directory")?;
    let image = fs::File::create_new(&volume.image).doing(volume.image.display())?;
    // Pages that were allocated later could count as the broker's memory.
    rustix::fs::fallocate(image, rustix::fs::FallocateFlags::empty(), 0, bytes)
        .doing(volume.image.display())?;
    let features = "nodiscard,lazy_itable_init=0,lazy_journal_init=0";
    run_to_end(Command::new("mkfs.ext4").args(["-q", "-T", "default", "-E", features]).arg(&volume.image))?;
    volume.mount()?;
    // An earlier row may have limited the same loop device.
    volume.set_limited(context, false)?;
    super::measure(prepared.start()?, |broker, figures| work(broker, &volume, figures))
}

/// A mounted file system. Dropping it frees the loop device and the image.
pub struct Volume {
    image: PathBuf,
    dir: PathBuf,
}

impl Volume {
    pub fn device(&self) -> Result<Device> {
        Ok(Device::of(&self.dir).doing("find the loop device")?.ok_or("the volume has no device")?)
    }

    /// Chooses whether the volume is as slow as the disk of `--machine`.
    pub fn set_limited(&self, context: &Context, is_limited: bool) -> Result<()> {
        let Some((cgroups, machine)) = context.cgroups.as_ref().zip(context.options.machine) else {
            return Ok(());
        };
        cgroups.limit_disk(&self.device()?, is_limited.then_some(machine.disk))
    }

    /// Evicts files, inodes and directories from the kernel's caches. The device may change.
    pub fn remount(&self) -> Result<()> {
        self.unmount()?;
        self.mount()
    }

    fn mount(&self) -> Result<()> {
        run_to_end(Command::new("mount").args(["-o", "loop"]).args([&self.image, &self.dir]))
    }

    fn unmount(&self) -> Result<()> {
        run_to_end(Command::new("umount").arg(&self.dir))
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        if let Err(failure) = self.unmount() {
            eprintln!("{failure}");
        }
        let _ = fs::remove_file(&self.image);
    }
}

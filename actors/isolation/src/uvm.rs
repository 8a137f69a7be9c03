//! NVIDIA's kernel module `nvidia_uvm`, without which CUDA fails with `CUDA_ERROR_UNKNOWN`.
//!
//! CUDA loads the module at its first use after a boot, through the set-user-id program `nvidia-modprobe`. Isolated kernels cannot gain
//! privileges, and a sandbox has only the devices that exist when it starts. So the module has to be there before them.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The driver's packages put the program into one of these. The helper runs it as root, so no variable may choose it.
const SEARCH_PATH: &str = "/usr/bin:/usr/sbin:/bin:/sbin";

/// Loading takes seconds on a machine with many GPUs, and hangs on one whose driver does.
const LOADS_WITHIN: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Loads the module if it is missing. False when the machine has NVIDIA's driver and still lacks the module. Blocks.
pub fn provide() -> bool {
    provide_in(Path::new("/dev"), SEARCH_PATH)
}

fn provide_in(devices: &Path, search_path: &str) -> bool {
    let is_loaded = || devices.join("nvidia-uvm").exists();
    if !is_loaded() {
        let mut modprobe = Command::new("nvidia-modprobe");
        modprobe.args(["-u", "-c=0"]).env_clear().env("PATH", search_path);
        // A machine without the driver lacks the program.
        if let Ok(mut child) = modprobe.stdin(Stdio::null()).spawn() {
            let until = Instant::now() + LOADS_WITHIN;
            while matches!(child.try_wait(), Ok(None)) && Instant::now() < until {
                std::thread::sleep(LOOK_EVERY);
            }
            let _ = child.kill();
        }
    }
    is_loaded() || !devices.join("nvidiactl").exists()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_module_is_loaded_where_the_driver_is() {
        let dir = tempfile::tempdir().unwrap();
        let (devices, path) = (dir.path(), dir.path().to_str().unwrap());
        assert!(provide_in(devices, path), "no driver needs it");
        fs::write(devices.join("nvidiactl"), "").unwrap();
        assert!(!provide_in(devices, path), "nothing can load it");
        // A shell writes the stand-in, because a file that another thread's child still has open for writing cannot be run.
        let script = r#"printf '#!/bin/sh\n[ "$*" = "-u -c=0" ] && : >"$PATH/nvidia-uvm"\n' >nvidia-modprobe; chmod +x nvidia-modprobe"#;
        let written = Command::new("sh").args(["-c", script]).current_dir(devices).status();
        assert!(written.unwrap().success());
        assert!(provide_in(devices, path));
    }
}

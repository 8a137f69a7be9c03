//! Keeps a job from taking a disk's reserve with one call of fallocate(2), as `numpy.save` would. The call answers as on a file system
//! without it, so NumPy and glibc write instead, and the helper counts those writes.

use std::io;
use std::mem::offset_of;

use nix::libc::{self, BPF_JEQ, BPF_JGT, BPF_JSET, seccomp_data, sock_filter};

/// Bytes that one call may still take. NCCL sizes its shared memory with such calls and fails without them.
const LARGEST: u32 = 512 << 20;

/// `AUDIT_ARCH_AARCH64` or `AUDIT_ARCH_X86_64`, both little-endian. The filter passes the calls of other architectures.
const ARCH: u32 = if cfg!(target_arch = "aarch64") {
    0xc000_00b7
} else {
    0xc000_003e
};

/// Holds for this thread and all that it starts. It needs `no_new_privs`.
pub(super) fn limit() -> io::Result<()> {
    let instruction = |code: u32, k, jt, jf| sock_filter {
        code: code as u16,
        jt,
        jf,
        k,
    };
    let load = |offset: usize| instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset as u32, 0, 0);
    // The last two numbers say how many instructions Linux skips when the test holds, and when it fails.
    let jump = |test, value, holds, fails| instruction(libc::BPF_JMP | test, value, holds, fails);
    let answer = |action| instruction(libc::BPF_RET, action, 0, 0);
    let [mode, length] = [1, 3].map(|argument| offset_of!(seccomp_data, args) + 8 * argument);
    crate::sys::filter_calls(&mut [
        load(offset_of!(seccomp_data, arch)),
        jump(BPF_JEQ, ARCH, 0, 9),
        load(offset_of!(seccomp_data, nr)),
        jump(BPF_JEQ, libc::SYS_fallocate as u32, 0, 7),
        load(mode),
        jump(
            BPF_JSET,
            (libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_COLLAPSE_RANGE).cast_unsigned(),
            5,
            0,
        ),
        load(length + 4),
        jump(BPF_JGT, 0, 2, 0),
        load(length),
        jump(BPF_JGT, LARGEST, 0, 1),
        answer(libc::SECCOMP_RET_ERRNO | libc::EOPNOTSUPP.cast_unsigned()),
        answer(libc::SECCOMP_RET_ALLOW),
    ])
}

#[cfg(test)]
mod tests {
    use rustix::fs::{FallocateFlags as Mode, fallocate};
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn only_calls_that_take_much_room_are_refused() {
        let filtered = std::thread::spawn(|| {
            nix::sys::prctl::set_no_new_privs().unwrap();
            limit().unwrap();
            // Linux answers ESPIPE to a call that has passed the filter, so the test takes no room.
            let (_reader, pipe) = io::pipe().unwrap();
            let largest = u64::from(LARGEST);
            for (mode, length, answer) in [
                (Mode::empty(), largest, Errno::SPIPE),
                (Mode::empty(), largest + 1, Errno::OPNOTSUPP),
                (Mode::KEEP_SIZE, 1 << 32, Errno::OPNOTSUPP),
                (Mode::ZERO_RANGE, (1 << 40) + 1, Errno::OPNOTSUPP),
                (Mode::PUNCH_HOLE | Mode::KEEP_SIZE, 1 << 40, Errno::SPIPE),
            ] {
                assert_eq!(
                    fallocate(&pipe, mode, 1 << 33, length),
                    Err(answer),
                    "{mode:?} {length}"
                );
            }
        });
        filtered.join().unwrap();
    }
}

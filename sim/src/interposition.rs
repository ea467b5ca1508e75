//! Seeded random numbers for libraries that ask the operating system for randomness.
//!
//! The executable replaces the C functions `getrandom`, `getentropy` and `syscall`. On a seeded
//! thread they return bytes from the seed. These bytes determine hash map keys, TLS, connection ids
//! and election timeouts. Other threads and other system calls use the kernel as usual.
//!
//! Only the executable contains this module, because a library must not replace functions of the C
//! library.

#![allow(unsafe_code, reason = "system calls, and symbols of the C library, are unsafe by nature")]

use dfs_sim::world::random::{Random, Seed};
use libc::{c_int, c_uint, c_void, size_t, ssize_t};
use std::cell::RefCell;

/// The largest request that getentropy(3) accepts.
const GETENTROPY_BYTES_MAX: size_t = 256;

/// The largest error number. Linux returns errors from system calls as negated numbers.
const ERRNO_MAX: ssize_t = 4095;

thread_local! {
    /// This thread's seeded random stream, or `None` if the thread is not seeded.
    static STREAM: RefCell<Option<Random>> = const { RefCell::new(None) };
}

/// Makes the calling thread get its random bytes from `seed`, until the thread exits.
pub fn seed_thread(seed: u64) {
    STREAM.set(Some(Seed::new(seed).fork("operating system").random()));
}

/// Fills `bytes` with seeded random bytes. Returns false if this thread is not seeded.
///
/// This function must not allocate or use randomness itself.
fn fill(bytes: &mut [u8]) -> bool {
    let outcome = STREAM.try_with(|stream| {
        let Ok(mut stream) = stream.try_borrow_mut() else { return false };
        let Some(random) = stream.as_mut() else { return false };
        random.fill(bytes);
        true
    });

    // Fall back to the kernel while the thread exits, because its stream is already destroyed.
    outcome.unwrap_or(false)
}

/// Replaces the C library's `getrandom`. On a seeded thread, the bytes come from the seed.
///
/// # Safety
/// `buffer` must be valid for writes of `length` bytes, as for getrandom(2).
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
    if length == 0 {
        return 0;
    }

    // SAFETY: the caller guarantees that the buffer is valid. Bytes have no invalid values, and
    // `fill` only writes them.
    if fill(unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) }) {
        return length.cast_signed();
    }

    // SAFETY: the caller guarantees that the arguments are valid.
    unsafe { raw_syscall(libc::SYS_getrandom, &[buffer as usize, length, flags as usize, 0, 0, 0]) }
}

/// Replaces the C library's `getentropy`. On a seeded thread, the bytes come from the seed.
///
/// # Safety
/// `buffer` must be valid for writes of `length` bytes, as for getentropy(3).
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getentropy(buffer: *mut c_void, length: size_t) -> c_int {
    if length > GETENTROPY_BYTES_MAX {
        return -1;
    }

    // SAFETY: the caller guarantees that the buffer is valid.
    let bytes_written = unsafe { getrandom(buffer, length, 0) };
    if bytes_written == length.cast_signed() { 0 } else { -1 }
}

/// Replaces the C library's `syscall`, to redirect `SYS_getrandom` to [`getrandom`].
///
/// # Safety
/// The arguments must be valid for the system call, as for syscall(2). C declares `syscall` as
/// variadic, but on x86_64 it receives its arguments in the same way as a function with a fixed
/// number of arguments.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn syscall(
    number: libc::c_long,
    a: usize,
    b: usize,
    c: usize,
    d: usize,
    e: usize,
    f: usize,
) -> libc::c_long {
    if number == libc::SYS_getrandom {
        // SAFETY: these are getrandom's arguments.
        return unsafe { getrandom(a as *mut c_void, b, c as c_uint) } as libc::c_long;
    }

    // SAFETY: the caller guarantees that the arguments are valid for this system call.
    unsafe { raw_syscall(number, &[a, b, c, d, e, f]) as libc::c_long }
}

/// Makes a system call. Reports errors as the C library does: returns -1 and sets `errno`.
unsafe fn raw_syscall(number: libc::c_long, arguments: &[usize; 6]) -> ssize_t {
    let [a, b, c, d, e, f] = *arguments;
    let result: ssize_t;
    // SAFETY: the caller guarantees that the arguments are valid. The kernel clobbers only rcx and
    // r11.
    unsafe {
        std::arch::asm!("syscall", inlateout("rax") number as ssize_t => result, in("rdi") a, in("rsi") b, in("rdx") c,
            in("r10") d, in("r8") e, in("r9") f, lateout("rcx") _, lateout("r11") _, options(nostack));
    }

    // The kernel reports an error as a small negative number. Any other value is a result.
    if !(-ERRNO_MAX..0).contains(&result) {
        return result;
    }

    // SAFETY: the C library keeps one error number per thread at this address.
    unsafe { *libc::__errno_location() = (-result) as c_int };
    -1
}

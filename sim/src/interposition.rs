//! Seeded random numbers for libraries that ask the operating system for randomness.
//!
//! The executable replaces the C functions `getrandom`, `getentropy` and `syscall`. On a seeded thread they return
//! bytes from the seed. These bytes determine hash map keys, TLS, connection ids and election timeouts. Other threads
//! and other system calls use the kernel as usual.
//!
//! Only the executable contains this module, because a library must not replace functions of the C library.

#![allow(unsafe_code, reason = "system calls, and symbols of the C library, are unsafe by nature")]

use dfs_sim::world::random::{Random, Seed};
use libc::{c_int, c_uint, c_void, size_t, ssize_t};
use std::cell::RefCell;

thread_local! {
    static STREAM: RefCell<Option<Random>> = const { RefCell::new(None) };
}

/// Makes the calling thread use random bytes from `seed` instead of the operating system's, until the thread ends.
pub fn seed_thread(seed: u64) {
    STREAM.set(Some(Seed::new(seed).fork("operating system").random()));
}

/// Fills `bytes` with seeded random bytes. Returns false if this thread is not seeded. This function must not allocate
/// or use randomness itself.
fn fill(bytes: &mut [u8]) -> bool {
    // While a thread ends, its random stream no longer exists. The kernel's randomness is used instead.
    STREAM
        .try_with(|stream| match stream.try_borrow_mut().ok().as_deref_mut() {
            Some(Some(random)) => {
                random.fill(bytes);
                true
            }
            _ => false,
        })
        .unwrap_or(false)
}

/// Replaces the C library's `getrandom`. On a seeded thread, the bytes come from the seed.
///
/// # Safety
/// `buffer` must have room for `length` bytes, as for getrandom(2).
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
    if length == 0 {
        return 0;
    }
    // SAFETY: the caller vouches for the buffer. Bytes have no invalid values; they are only written here.
    if fill(unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) }) {
        return length.cast_signed();
    }
    // SAFETY: the caller vouches for the arguments.
    unsafe { kernel(libc::SYS_getrandom, [buffer as usize, length, flags as usize, 0, 0, 0]) }
}

/// Replaces the C library's `getentropy`. On a seeded thread, the bytes come from the seed.
///
/// # Safety
/// `buffer` must have room for `length` bytes, as for getentropy(3).
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getentropy(buffer: *mut c_void, length: size_t) -> c_int {
    // SAFETY: the caller vouches for the buffer.
    if length <= 256 && unsafe { getrandom(buffer, length, 0) } == length.cast_signed() { 0 } else { -1 }
}

/// Replaces the C library's `syscall`. On a seeded thread, the system call getrandom returns bytes from the seed.
///
/// # Safety
/// The arguments must be valid for the system call, as for syscall(2). C declares `syscall` as variadic, but on x86_64
/// it receives its arguments in the same way as a function with a fixed number of arguments.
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
    // SAFETY: the caller vouches for the call.
    unsafe { kernel(number, [a, b, c, d, e, f]) as libc::c_long }
}

/// Makes a system call. Reports errors as the C library does: returns -1 and sets `errno`.
unsafe fn kernel(number: libc::c_long, [a, b, c, d, e, f]: [usize; 6]) -> ssize_t {
    let result: ssize_t;
    // SAFETY: the caller vouches for the call; the kernel spoils rcx and r11 only.
    unsafe {
        std::arch::asm!("syscall", inlateout("rax") number as ssize_t => result, in("rdi") a, in("rsi") b, in("rdx") c,
            in("r10") d, in("r8") e, in("r9") f, lateout("rcx") _, lateout("r11") _, options(nostack));
    }
    if !(-4095..0).contains(&result) {
        return result;
    }
    // SAFETY: the C library keeps one error number per thread at this address.
    unsafe { *libc::__errno_location() = (-result) as c_int };
    -1
}

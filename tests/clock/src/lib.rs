//! Changes the time of day of a process. Preloaded into it (`LD_PRELOAD`), this library replaces the functions that read
//! the clock. The monotonic clock stays real, so timeouts and sleeps work as usual.
//!
//! | Variable | The time of day |
//! | --- | --- |
//! | `CLOCK_SHIFTED_BY` | Runs, that many seconds ahead. A negative number puts it behind. |
//! | `CLOCK_STOPPED_AT` | Stays at that many seconds after 1970. |
//!
//! It does the job of libfaketime, which `tests/run` must not need: an ordinary user cannot install it.

#![cfg(target_os = "linux")]

use std::{
    ffi::{CStr, c_int, c_void},
    ptr,
};

use libc::{CLOCK_REALTIME, CLOCK_REALTIME_COARSE, clockid_t, time_t, timespec, timeval};

/// The number in an environment variable. Allocators read the clock, so this must not allocate.
fn seconds_in(variable: &CStr) -> Option<time_t> {
    // SAFETY: the name is a C string, and so is the value unless it is null.
    let value = unsafe { CStr::from_ptr(libc::getenv(variable.as_ptr()).as_ref()?) };
    Some(value.to_str().ok().and_then(|text| text.parse().ok()).expect("a number of seconds"))
}

/// Reads a clock, as clock_gettime(2) does.
///
/// # Safety
///
/// `time` points to a `timespec` that may be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    // SAFETY: the caller's guarantees are those that the system call requires.
    let result = unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as c_int;
    if result == 0 && [CLOCK_REALTIME, CLOCK_REALTIME_COARSE].contains(&clock) {
        // SAFETY: the system call has just written it.
        let time = unsafe { &mut *time };
        match seconds_in(c"CLOCK_STOPPED_AT") {
            Some(stopped) => (time.tv_sec, time.tv_nsec) = (stopped, 0),
            None => time.tv_sec += seconds_in(c"CLOCK_SHIFTED_BY").unwrap_or(0),
        }
    }
    result
}

fn time_of_day() -> timespec {
    let mut now = timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: it is ours to write.
    unsafe { clock_gettime(CLOCK_REALTIME, ptr::from_mut(&mut now)) };
    now
}

/// Reads the time of day, as gettimeofday(2) does.
///
/// # Safety
///
/// `time` is null, or points to a `timeval` that may be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn gettimeofday(time: *mut timeval, _zone: *mut c_void) -> c_int {
    if !time.is_null() {
        let now = time_of_day();
        // SAFETY: guaranteed by the caller.
        unsafe { time.write(timeval { tv_sec: now.tv_sec, tv_usec: now.tv_nsec / 1_000 }) };
    }
    0
}

/// Reads the time of day in seconds, as time(2) does.
///
/// # Safety
///
/// `copy` is null, or points to a `time_t` that may be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn time(copy: *mut time_t) -> time_t {
    let seconds = time_of_day().tv_sec;
    if !copy.is_null() {
        // SAFETY: guaranteed by the caller.
        unsafe { copy.write(seconds) };
    }
    seconds
}

//! Copies a world. A world is one thread in a process of its own, so a fork of that process is a snapshot.

use std::io::{self, PipeWriter, Read as _, Write as _};

/// Which of the two processes this is.
pub enum Side {
    /// The original. The copy has ended with this answer, which is empty if the copy has died.
    Parent(Vec<u8>),
    /// The copy.
    Child(Child),
}

/// The copy's way to answer.
pub struct Child(PipeWriter);

/// Copies this process with only the calling thread. The original waits until the copy has ended.
///
/// Any other thread must be blocked and hold no lock, because the copy would wait for that lock for ever. A copy that runs for a
/// minute is killed.
///
/// # Errors
///
/// The system has no pipe or no process left.
pub fn fork() -> io::Result<Side> {
    let (mut reader, writer) = io::pipe()?;
    // SAFETY: the call has no arguments. The copy uses only what the calling thread owns, or what no thread has locked.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()),
        0 => {
            // SAFETY: the call only sets a timer.
            unsafe { libc::alarm(LIFETIME_SECONDS) };
            Ok(Side::Child(Child(writer)))
        }
        child => {
            drop(writer);
            let mut answer = Vec::new();
            let read = reader.read_to_end(&mut answer);
            // SAFETY: the status may be null.
            unsafe { libc::waitpid(child, std::ptr::null_mut(), 0) };
            read.map(|_| Side::Parent(answer))
        }
    }
}

impl Child {
    /// Ends the copy without running any destructor, since the original owns all files.
    pub fn answer(mut self, answer: &[u8]) -> ! {
        let code = i32::from(self.0.write_all(answer).is_err());
        // SAFETY: the call only ends the process.
        unsafe { libc::_exit(code) }
    }
}

const LIFETIME_SECONDS: u32 = 60;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_has_the_state_of_the_original_and_cannot_change_it() {
        let mut state = [7];
        match fork().unwrap() {
            Side::Child(child) => {
                state[0] += 1;
                child.answer(&state)
            }
            Side::Parent(answer) => assert_eq!((answer, state), (vec![8], [7])),
        }
    }
}

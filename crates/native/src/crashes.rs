//! Records a crash of the process, so that its next start can avoid the addon (src/service/runtime/addon-crash.ts). Any fatal
//! signal counts, because a memory error may show long after the call that made it. SIGBUS does not: it comes from a disk.
use libc::{SIGABRT, SIGFPE, SIGILL, SIGSEGV, c_int, c_void, siginfo_t};
use napi_derive::napi;
use std::{ffi::CString, mem, ptr::null_mut, sync::OnceLock};

const SIGNALS: [c_int; 4] = [SIGSEGV, SIGABRT, SIGILL, SIGFPE];
/// The handler runs on a stack of its own, because the thread's may have overflowed.
const STACK_BYTES: usize = 64 * 1024;

struct Recorder {
    path: CString,
    /// The actions that the handler has replaced, in the order of `SIGNALS`.
    previous: [libc::sigaction; SIGNALS.len()],
}

static RECORDER: OnceLock<Recorder> = OnceLock::new();

/// Makes a crash create the file at `path`, or renew its modification time. Call it once in each thread that runs the EVM.
#[napi]
pub fn record_crashes(path: String) -> napi::Result<()> {
    let path = CString::new(path)?;

    // SAFETY: the stack is never freed, all zeros are a valid `sigaction`, and the recorder exists before the handler runs.
    unsafe {
        let stack = Box::leak(Box::<[u8]>::new_uninit_slice(STACK_BYTES));
        libc::sigaltstack(&libc::stack_t { ss_sp: stack.as_mut_ptr().cast(), ss_flags: 0, ss_size: STACK_BYTES }, null_mut());

        let mut previous: [libc::sigaction; SIGNALS.len()] = mem::zeroed();
        for (signal, action) in SIGNALS.iter().zip(&mut previous) {
            libc::sigaction(*signal, null_mut(), action);
        }
        if RECORDER.set(Recorder { path, previous }).is_err() {
            return Ok(());
        }

        let mut action: libc::sigaction = mem::zeroed();
        action.sa_sigaction = on_signal as Handler as usize;
        action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
        for signal in SIGNALS {
            libc::sigaction(signal, &action, null_mut());
        }
    }
    Ok(())
}

type Handler = extern "C" fn(c_int, *mut siginfo_t, *mut c_void);

extern "C" fn on_signal(signal: c_int, info: *mut siginfo_t, context: *mut c_void) {
    let (Some(recorder), Some(index)) = (RECORDER.get(), SIGNALS.iter().position(|each| *each == signal)) else { return };
    let previous = &recorder.previous[index];

    // SAFETY: these functions are async-signal-safe, and SA_SIGINFO means that the previous handler has this type.
    unsafe {
        // Pass the signal on first, because Node recovers from the SIGSEGV of an access outside a WebAssembly memory.
        if previous.sa_flags & libc::SA_SIGINFO != 0 {
            mem::transmute::<usize, Handler>(previous.sa_sigaction)(signal, info, context);
        } else {
            libc::sigaction(signal, previous, null_mut());
            libc::raise(signal);
        }

        // A handler that gives up raises the signal again, which stays pending until this one returns.
        let mut pending = mem::zeroed();
        libc::sigpending(&mut pending);
        if libc::sigismember(&pending, signal) == 1 {
            libc::open(recorder.path.as_ptr(), libc::O_WRONLY | libc::O_CREAT | libc::O_TRUNC, 0o644);
        }
    }
}

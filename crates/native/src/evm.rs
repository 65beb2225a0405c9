//! Instances of the EVM (`../evm`) for its *host*, the JavaScript in `src/ethereum/revm/native-instance.ts`. An instance
//! belongs to the thread that created it, and is freed by `evm_free`, by the garbage collector, or when its thread ends.
//!
//! As in WebAssembly, the host calls the instance's *exports*, and the instance calls the host's *imports*, for example to read
//! state. They exchange short values through the *window*, a small buffer that the host owns. An instance *lends* longer
//! values: the host may copy them while it handles the import.
use crate::allocator::{UNLIMITED, replace_budget, unwind_on_failure};
use drover_evm::native::{Host, Instance, OUT, WINDOW_BYTES};
use napi::{
    Env, JsValue,
    bindgen_prelude::{External, Uint8ArraySlice, Unknown},
    sys,
};
use napi_derive::napi;
use std::{
    cell::{Cell, RefCell},
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind, set_hook, take_hook},
    ptr::{null, null_mut},
    slice,
    sync::Once,
};

/// An instance as JavaScript holds it.
pub struct Handle {
    /// The instance, or `None` once it has been freed. It is borrowed while it runs.
    instance: RefCell<Option<Box<Instance>>>,
    /// The bytes that the instance may still allocate.
    budget: Cell<isize>,
    /// The bytes that the instance lends to the host during an import, which `evm_read` copies.
    lent: Cell<*const [u8]>,
    /// Why the instance has failed.
    failure: RefCell<String>,
}

thread_local! {
    static IS_RUNNING: Cell<bool> = const { Cell::new(false) };
    /// The last panic in an instance, with its location.
    static PANIC: Cell<Option<String>> = const { Cell::new(None) };
}

/// Creates an instance that may allocate `bytes_max` bytes.
#[napi]
pub fn evm_create(bytes_max: f64) -> External<Handle> {
    static HOOKS: Once = Once::new();
    HOOKS.call_once(|| {
        unwind_on_failure();

        // Record a panic inside an instance as its failure, and print any other panic as usual.
        let print = take_hook();
        set_hook(Box::new(move |info| {
            if !IS_RUNNING.get() {
                return print(info);
            }

            // Lift the memory limit first, because a failed allocation in a panic hook would abort the process.
            replace_budget(UNLIMITED);
            PANIC.set(Some(info.to_string()));
        }));
    });

    External::new(Handle {
        instance: RefCell::new(Some(Box::new(Instance::empty()))),
        budget: Cell::new(bytes_max as isize),
        lent: Cell::new(&[]),
        failure: RefCell::default(),
    })
}

/// Frees the instance's memory, unless it is running.
#[napi]
pub fn evm_free(handle: &External<Handle>) {
    if let Ok(mut instance) = handle.instance.try_borrow_mut() {
        *instance = None;
    }
}

/// Returns the bytes that the instance may still allocate.
#[napi]
pub fn evm_budget(handle: &External<Handle>) -> f64 {
    handle.budget.get() as f64
}

/// Calls an export with `input` and the numeric arguments `a`, `b` and `c`, and writes the length of its output to the start of
/// the window, followed by the output itself if it fits. `imports` is the JavaScript function that handles all imports. After a
/// panic, a failed allocation or an exception in `imports`, frees the instance and returns NaN; `evm_read` then has the reason.
#[napi]
#[allow(clippy::too_many_arguments)]
pub fn evm_enter(
    env: Env,
    handle: &External<Handle>,
    mut window: Uint8ArraySlice,
    imports: Unknown,
    export: u32,
    input: &[u8],
    a: f64,
    b: f64,
    c: f64,
) -> f64 {
    let Ok(mut slot) = handle.instance.try_borrow_mut() else { return f64::NAN };
    let Some(instance) = slot.as_mut() else { return f64::NAN };
    if window.len() < WINDOW_BYTES {
        return f64::NAN;
    }

    // SAFETY: the argument keeps the buffer alive, and its owner never detaches it.
    let window = unsafe { window.as_mut() }.as_mut_ptr();
    let host = JavaScript { env: env.raw(), imports: imports.raw(), window, handle };

    // Run the export under this instance's budget. Restore the previous values afterwards, because an import of another
    // instance may have made this call.
    let outer_budget = replace_budget(handle.budget.get());
    let was_running = IS_RUNNING.replace(true);
    let result = catch_unwind(AssertUnwindSafe(|| instance.enter(&host, export, input, [a, b, c])));
    handle.budget.set(replace_budget(outer_budget));
    IS_RUNNING.set(was_running);

    let (result, length) = match result {
        Ok(result) => {
            let output = instance.output();
            if output.len() <= WINDOW_BYTES - OUT {
                // SAFETY: the output fits, and no other reference to the window exists.
                unsafe { window.add(OUT).copy_from_nonoverlapping(output.as_ptr(), output.len()) };
            }
            (result, output.len())
        }
        Err(payload) => {
            *slot = None;
            let reason = PANIC.take().or_else(|| payload.downcast().ok().map(|text| *text)).unwrap_or_default();
            let length = reason.len();
            handle.failure.replace(reason);
            (f64::NAN, length)
        }
    };

    // SAFETY: the window is long enough, and no other reference to it exists.
    unsafe { window.cast::<u32>().write_unaligned(length as u32) };
    result
}

/// Copies bytes to `out`: those that a running instance has lent, the output of an idle instance, or the reason why the
/// instance has failed. Copies nothing if `out` is too short.
#[napi]
pub fn evm_read(handle: &External<Handle>, mut out: Uint8ArraySlice) {
    match handle.instance.try_borrow().as_deref() {
        // SAFETY: while an instance is running, JavaScript runs only within `JavaScript::call`, whose caller keeps the lent
        // bytes alive.
        Err(_) => crate::write(unsafe { &*handle.lent.get() }, &mut out),
        Ok(Some(instance)) => crate::write(instance.output(), &mut out),
        Ok(None) => crate::write(handle.failure.borrow().as_bytes(), &mut out),
    };
}

/// The host of a running instance, which forwards imports to a JavaScript function.
struct JavaScript<'a> {
    env: sys::napi_env,
    imports: sys::napi_value,
    window: *mut u8,
    handle: &'a Handle,
}

/// A Node-API handle scope, which releases the JavaScript values of one import when it is dropped. Without it they would
/// accumulate, because a run can call millions of imports.
struct Scope(sys::napi_env, sys::napi_handle_scope);

impl Drop for Scope {
    fn drop(&mut self) {
        // SAFETY: the scope is open, and the innermost one.
        unsafe { sys::napi_close_handle_scope(self.0, self.1) };
    }
}

/// Ends the run by unwinding if a Node-API call has failed, which happens if the import threw or the thread is being
/// terminated.
fn check(status: sys::napi_status) {
    if status != sys::Status::napi_ok {
        replace_budget(UNLIMITED);
        resume_unwind(Box::new(format!("an import failed with Node-API status {status}")));
    }
}

impl JavaScript<'_> {
    /// Calls the function that handles imports. Its result is valid for as long as the returned scope exists.
    #[inline(always)]
    fn call(&self, lent: &[u8]) -> (Scope, sys::napi_value) {
        let mut scope = null_mut();
        // SAFETY: `env` is valid during `evm_enter`.
        check(unsafe { sys::napi_open_handle_scope(self.env, &mut scope) });
        let scope = Scope(self.env, scope);

        // Lift the memory limit during the call, because JavaScript may call the addon's other functions, which must not
        // fail because of this instance's limit. Nor is a panic in one of them this instance's, so let it be printed.
        self.handle.lent.set(lent);
        let budget = replace_budget(UNLIMITED);
        IS_RUNNING.set(false);
        let mut result = null_mut();
        // SAFETY: `env` and `imports` are valid during `evm_enter`.
        let status = unsafe { sys::napi_call_function(self.env, self.imports, self.imports, 0, null(), &mut result) };
        IS_RUNNING.set(true);
        replace_budget(budget);
        self.handle.lent.set(&[]);

        check(status);
        (scope, result)
    }
}

impl Host for JavaScript<'_> {
    fn window(&self) -> *mut u8 {
        self.window
    }

    fn number(&self, lent: &[u8]) -> i32 {
        let (_scope, result) = self.call(lent);

        let mut number = 0;
        // SAFETY: `env` is valid during `evm_enter`, and `result` while its scope is open.
        check(unsafe { sys::napi_get_value_int32(self.env, result, &mut number) });
        number
    }

    fn bytes(&self, lent: &[u8]) -> Option<Vec<u8>> {
        let (_scope, result) = self.call(lent);

        // An import that fails returns a number instead of bytes.
        let mut kind = 0;
        // SAFETY: `env` is valid during `evm_enter`, and `result` while its scope is open.
        check(unsafe { sys::napi_typeof(self.env, result, &mut kind) });
        if kind == sys::ValueType::napi_number {
            return None;
        }

        let mut length = 0;
        let mut data = null_mut();
        // SAFETY: `env` is valid during `evm_enter`, and `result` while its scope is open.
        check(unsafe {
            sys::napi_get_typedarray_info(self.env, result, null_mut(), &mut length, &mut data, null_mut(), null_mut())
        });
        if length == 0 {
            return Some(Vec::new());
        }

        // SAFETY: a typed array has at least one byte for each element.
        Some(unsafe { slice::from_raw_parts(data.cast(), length) }.to_vec())
    }
}

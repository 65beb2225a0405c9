//! Instances of the EVM (`../evm`) for `src/ethereum/revm/native-instance.ts`. An instance belongs to the thread that created it,
//! and is freed by `evm_free`, by the garbage collector, or when its thread ends.
use crate::allocator::{replace_budget, unwind_on_failure, UNLIMITED};
use drover_evm::native::{Host, Instance, WINDOW_BYTES};
use napi::{
    bindgen_prelude::{External, Uint8ArraySlice, Unknown},
    sys, Env, JsValue,
};
use napi_derive::napi;
use std::{
    cell::{Cell, RefCell},
    panic::{catch_unwind, resume_unwind, set_hook, take_hook, AssertUnwindSafe},
    ptr::{null, null_mut},
    slice,
    sync::Once,
};

pub struct Handle {
    /// `None` once freed. Borrowed while the instance runs.
    instance: RefCell<Option<Box<Instance>>>,
    /// The bytes that the instance may still allocate.
    budget: Cell<isize>,
    /// What `evm_read` copies during an import.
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
        let print = take_hook();
        set_hook(Box::new(move |info| {
            if !IS_RUNNING.get() {
                return print(info);
            }
            // A failed allocation in a panic hook would abort.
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

/// Calls an export, and writes the length of the output to the start of the window. `imports` answers the imports. After
/// a panic, a failed allocation or an exception in `imports`, frees the instance and returns NaN; the output is then the
/// reason.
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
    let (Ok(mut slot), true) = (handle.instance.try_borrow_mut(), window.len() >= WINDOW_BYTES) else { return f64::NAN };
    let Some(instance) = slot.as_mut() else { return f64::NAN };
    // SAFETY: the argument keeps the buffer alive, and its owner never detaches it.
    let window = unsafe { window.as_mut() }.as_mut_ptr();
    let host = JavaScript { env: env.raw(), imports: imports.raw(), window, handle };
    let outer = (replace_budget(handle.budget.get()), IS_RUNNING.replace(true));
    let result = catch_unwind(AssertUnwindSafe(|| instance.enter(&host, export, input, [a, b, c])));
    handle.budget.set(replace_budget(outer.0));
    IS_RUNNING.set(outer.1);
    let (result, length) = match result {
        Ok(result) => (result, instance.output().len()),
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

/// Copies the bytes that the running instance has lent, or else its output. Copies nothing if `out` is too short.
#[napi]
pub fn evm_read(handle: &External<Handle>, mut out: Uint8ArraySlice) {
    match handle.instance.try_borrow().as_deref() {
        // SAFETY: JavaScript runs below a running instance only in `JavaScript::call`, whose caller holds the bytes.
        Err(_) => crate::write(unsafe { &*handle.lent.get() }, &mut out),
        Ok(Some(instance)) => crate::write(instance.output(), &mut out),
        Ok(None) => crate::write(handle.failure.borrow().as_bytes(), &mut out),
    };
}

struct JavaScript<'a> {
    env: sys::napi_env,
    imports: sys::napi_value,
    window: *mut u8,
    handle: &'a Handle,
}

/// Releases the JavaScript values of one import. A run can make millions.
struct Scope(sys::napi_env, sys::napi_handle_scope);
impl Drop for Scope {
    fn drop(&mut self) {
        // SAFETY: the scope is open, and the innermost one.
        unsafe { sys::napi_close_handle_scope(self.0, self.1) };
    }
}

/// Ends the run if Node has failed, which it does if the import threw or the thread is being terminated.
fn check(status: sys::napi_status) {
    if status != sys::Status::napi_ok {
        replace_budget(UNLIMITED);
        resume_unwind(Box::new(format!("an import failed with Node-API status {status}")));
    }
}

// SAFETY of the Node-API calls: `env` and `imports` are valid during `evm_enter`, and a result while its scope is open.
impl JavaScript<'_> {
    #[inline(always)]
    fn call(&self, lent: &[u8]) -> (Scope, sys::napi_value) {
        let (mut scope, mut result) = (null_mut(), null_mut());
        check(unsafe { sys::napi_open_handle_scope(self.env, &mut scope) });
        let scope = Scope(self.env, scope);
        self.handle.lent.set(lent);
        // JavaScript may call the addon's other functions, which must not fail for this instance's limit.
        let budget = replace_budget(UNLIMITED);
        let status = unsafe { sys::napi_call_function(self.env, self.imports, self.imports, 0, null(), &mut result) };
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
        let ((_scope, result), mut number) = (self.call(lent), 0);
        check(unsafe { sys::napi_get_value_int32(self.env, result, &mut number) });
        number
    }

    fn bytes(&self, lent: &[u8]) -> Option<Vec<u8>> {
        let ((_scope, result), mut kind) = (self.call(lent), 0);
        check(unsafe { sys::napi_typeof(self.env, result, &mut kind) });
        if kind == sys::ValueType::napi_number {
            return None;
        }
        let (mut length, mut data) = (0, null_mut());
        check(unsafe {
            sys::napi_get_typedarray_info(self.env, result, null_mut(), &mut length, &mut data, null_mut(), null_mut())
        });
        // SAFETY: a typed array has at least one byte for each element.
        Some(if length == 0 { Vec::new() } else { unsafe { slice::from_raw_parts(data.cast(), length) }.to_vec() })
    }
}

//! Finds out quickly that nothing has changed of what a function uses. If something may have, Python looks (`Uses.same` in `_pickler.py`).

use std::ffi::{CStr, CString, c_char};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ptr::{null, null_mut};

use pyo3::prelude::*;
use pyo3::types::{PyDict, PyList, PyString};
use pyo3::{PyTraverseError, PyVisit, ffi};

/// Where to look: keys of dictionaries, functions and cells, whole dictionaries and lists, and functions that return whether the rest is the same.
/// Last, what the functions and cells point to: as long as it is kept, nothing else gets its address.
#[derive(FromPyObject)]
pub struct Places(
    Vec<(Py<PyDict>, Py<PyString>)>,
    Vec<(Py<PyAny>, usize)>,
    Vec<Py<PyAny>>,
    Vec<Py<PyAny>>,
    Vec<Py<PyAny>>,
);

/// The objects at some places, the locale, the recursion limit and the environment, as they were.
pub struct Snapshot {
    places: Places,
    /// Each object that was found, or `None` where there was none and at the end of a list.
    found: Vec<Option<Py<PyAny>>>,
    /// The fields of the functions and cells.
    fields: Vec<usize>,
    settings: (CString, i32),
    environment: Vec<usize>,
}

impl Snapshot {
    pub fn new(py: Python<'_>, places: Places) -> Self {
        let mut found = Vec::new();
        places.all(py, |one| {
            found.push(one.map(|one| one.to_owned().unbind()));
            true
        });
        let settings = settings(py, |locale, limit| (locale.to_owned(), limit));
        Self {
            fields: places.fields(py).collect(),
            places,
            found,
            settings,
            environment: environment(py).collect(),
        }
    }

    /// Returns whether all of it is as it was. No code of Python runs after the last look.
    pub fn holds(&self, py: Python<'_>) -> PyResult<bool> {
        for same in &self.places.3 {
            if !call(same.bind(py))?.is_truthy()? {
                return Ok(false);
            }
        }
        let mut found = self.found.iter().map(|one| one.as_ref().map(Py::as_ptr));
        Ok(self.places.all(py, |now| found.next() == Some(now.map(|now| now.as_ptr())))
            && self.places.fields(py).eq(self.fields.iter().copied())
            && environment(py).eq(self.environment.iter().copied())
            && settings(py, |locale, limit| {
                (locale, limit) == (&*self.settings.0, self.settings.1)
            }))
    }

    pub fn traverse(&self, visit: &PyVisit<'_>) -> Result<(), PyTraverseError> {
        let Places(keys, attributes, wholes, rest, kept) = &self.places;
        let owners = keys
            .iter()
            .map(|(all, _)| all.as_any())
            .chain(attributes.iter().map(|(owner, _)| owner));
        owners
            .chain(wholes)
            .chain(rest)
            .chain(kept)
            .chain(self.found.iter().flatten())
            .try_for_each(|one| visit.call(one))
    }
}

impl Places {
    /// Returns what the functions and cells consist of, without the head that all objects have. It changes with their code, defaults and contents;
    /// to read these as attributes takes a quarter of a call.
    fn fields(&self, _: Python<'_>) -> impl Iterator<Item = usize> {
        self.1.iter().flat_map(|(object, size)| {
            let words = size_of::<ffi::PyObject>() / size_of::<usize>()..size / size_of::<usize>();
            // SAFETY: the object is kept, it has `size` bytes (`__basicsize__`), and it changes only under the lock that this thread holds.
            words.map(|at| unsafe { object.as_ptr().cast::<usize>().add(at).read_volatile() })
        })
    }

    /// Passes each object to `goes_on`, as long as that returns true. `goes_on` must run no code of Python.
    fn all(
        &self,
        py: Python<'_>,
        mut goes_on: impl FnMut(Option<Borrowed<'_, '_, PyAny>>) -> bool,
    ) -> bool {
        let mut look =
            |found: Option<Bound<'_, PyAny>>| goes_on(found.as_ref().map(Bound::as_borrowed));
        let is_same =
            self.0.iter().all(|(all, key)| look(all.bind(py).get_item(key).ok().flatten()));
        is_same && self.2.iter().all(|whole| inside(whole.bind(py), &mut goes_on) && goes_on(None))
    }
}

/// Does the same for what is in a list, or for the keys and values of a dictionary.
fn inside(
    whole: &Bound<'_, PyAny>,
    goes_on: &mut impl FnMut(Option<Borrowed<'_, '_, PyAny>>) -> bool,
) -> bool {
    if let Ok(list) = whole.cast::<PyList>() {
        return list.iter().all(|one| goes_on(Some(one.as_borrowed())));
    }
    let Ok(all) = whole.cast::<PyDict>() else { return false };
    let (mut at, mut key, mut value) = (0, null_mut(), null_mut());
    // SAFETY: this thread holds Python's lock and runs no code of it, so the dictionary and its objects stay. PyO3's iterator counts a reference
    // to each of them, which takes three times as long.
    unsafe {
        while ffi::PyDict_Next(all.as_ptr(), &mut at, &mut key, &mut value) != 0 {
            if ![key, value]
                .into_iter()
                .all(|one| goes_on(Borrowed::from_ptr_or_opt(whole.py(), one)))
            {
                return false;
            }
        }
    }
    true
}

/// Returns a number for each variable of the environment, which changes with its value. For glibc, which never frees or changes a variable that
/// was set, that is its address.
fn environment(_: Python<'_>) -> impl Iterator<Item = usize> {
    unsafe extern "C" {
        static environ: *const *const c_char;
    }
    // SAFETY: Python changes the environment under the lock that this thread holds. The list ends with a null pointer, or is one.
    let all = unsafe { environ };
    (0..).map_while(move |n| {
        // SAFETY: as above; this stops at the null pointer.
        let one = unsafe { (!all.is_null()).then(|| *all.add(n)) }.filter(|one| !one.is_null())?;
        if cfg!(target_env = "gnu") {
            return Some(one.addr());
        }
        // SAFETY: each variable is a text that ends with a zero.
        let text = unsafe { CStr::from_ptr(one) };
        Some(BuildHasherDefault::<DefaultHasher>::default().hash_one(text) as usize)
    })
}

/// Passes the name of the locale and the recursion limit to `read`.
fn settings<T>(_: Python<'_>, read: impl FnOnce(&CStr, i32) -> T) -> T {
    // SAFETY: this only reads the name. It is valid until the locale is set, which Python does under the lock that this thread holds.
    unsafe {
        let name = libc::setlocale(libc::LC_ALL, null());
        read(if name.is_null() { c"" } else { CStr::from_ptr(name) }, ffi::Py_GetRecursionLimit())
    }
}

/// Calls a function of Python. Before 3.14, Python ends daemon threads at its exit by unwinding them, which aborts the process when it
/// reaches PyO3. Such a thread stays here instead, as it does in later versions.
fn call<'py>(function: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
    use pyo3::ffi::PyObject;
    unsafe extern "C-unwind" {
        fn PyObject_CallObject(function: *mut PyObject, args: *mut PyObject) -> *mut PyObject;
    }
    struct Stay;
    impl Drop for Stay {
        fn drop(&mut self) {
            loop {
                std::thread::park();
            }
        }
    }
    let stay = Stay;
    // SAFETY: this thread is attached, and null means no arguments.
    let value = unsafe { PyObject_CallObject(function.as_ptr(), std::ptr::null_mut()) };
    std::mem::forget(stay);
    // SAFETY: the call has returned a new reference, or null with an exception.
    unsafe { Bound::from_owned_ptr_or_err(function.py(), value) }
}

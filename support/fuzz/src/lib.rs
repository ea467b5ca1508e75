//! Runs fuzz targets: tests that give hostile bytes to a decoder. Only tests depend on this crate.
//!
//! Random bytes never pass a checksum. So a [`Target`] begins with a valid encoding, changes it as
//! its [`Input`] says, and computes the checksums again. The decoder must refuse the result or
//! return something usable, and must not panic.
//!
//! The targets are next to their decoders, most of which are private. Their names end with
//! `_fuzzing`. In `cargo test`, each gets the same inputs every time. `scripts/fuzz` runs them with
//! new inputs from libFuzzer.

mod input;

pub use bolero;
pub use input::Input;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Maximum size of an input in bytes.
pub const INPUT_BYTES_MAX: usize = 1024;
/// Number of inputs in an ordinary test run.
const FIXED_INPUTS: usize = 1000;
/// Number of inputs that [`accepts_any`] tries.
///
/// It is large, because few inputs generate a valid message that contains several names.
const SEARCHED_INPUTS: usize = 50_000;
/// Number of input bytes that are reserved for mutating a message. The rest generate it.
const CHANGE_BYTES: usize = 48;

/// A fuzz target: builds bytes from an input, and returns true if its decoder accepts them.
pub type Target = fn(&mut Input<'_>) -> bool;

/// Runs a [`Target`] as the body of a test.
///
/// This is a macro because bolero names a target after the calling function.
#[macro_export]
macro_rules! run {
    ($target:expr) => {{
        let target: $crate::Target = $target;
        // Run zero iterations, because bolero's own inputs have no fixed seed. Under
        // `scripts/fuzz`, libFuzzer takes over here.
        $crate::bolero::check!().with_iterations(0).with_max_len($crate::INPUT_BYTES_MAX).for_each(
            |bytes: &[u8]| {
                target(&mut $crate::Input::new(bytes));
            },
        );
        $crate::run_fixed_inputs(target);
    }};
}

/// Returns `count` pseudo-random inputs, which are the same in every run.
fn fixed_inputs(count: usize) -> impl Iterator<Item = [u8; INPUT_BYTES_MAX]> {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    (0..count).map(move |_| {
        let mut bytes = [0; INPUT_BYTES_MAX];
        random.fill_bytes(&mut bytes);
        bytes
    })
}

/// Runs a target with the inputs of an ordinary test run.
///
/// # Panics
/// Panics if the decoder accepts or refuses almost all mutated encodings. This catches a target
/// that tests nothing, for example because it no longer gets past a checksum.
pub fn run_fixed_inputs(target: Target) {
    let mut accepted_count = 0;
    let mut refused_count = 0;

    for bytes in fixed_inputs(FIXED_INPUTS) {
        let mut input = Input::new(&bytes);
        let is_accepted = target(&mut input);
        // Count only the runs in which a mutation really changed the encoding.
        if !input.has_changed_bytes() {
            continue;
        }

        if is_accepted {
            accepted_count += 1;
        } else {
            refused_count += 1;
        }
    }

    let counts = format!(
        "of the changed encodings, {accepted_count} were accepted and {refused_count} refused"
    );
    assert!(accepted_count.min(refused_count) >= FIXED_INPUTS / 100, "{counts}");
    println!("{counts}");
}

/// Returns true if a target's decoder accepts any of many fixed inputs.
#[must_use]
pub fn accepts_any(target: Target) -> bool {
    fixed_inputs(SEARCHED_INPUTS).any(|bytes| target(&mut Input::new(&bytes)))
}

/// Generates a postcard encoding of a `T`, mutates it half of the time, and decodes it.
///
/// # Panics
/// If `decode` returns a value that does not survive being encoded and decoded again.
pub fn message<T: Serialize + DeserializeOwned, E>(
    input: &mut Input<'_>,
    decode: impl Fn(&[u8]) -> Result<T, E>,
) -> Option<T> {
    let mut bytes = input.take_small_bytes_after(CHANGE_BYTES);
    // If the bytes start with a valid `T`, cut off the rest.
    if let Ok(trailing_bytes) = postcard::take_from_bytes::<T>(&bytes).map(|(_, rest)| rest.len()) {
        bytes.truncate(bytes.len() - trailing_bytes);
    }

    if input.one_in(2) {
        input.mutate(&mut bytes);
    }
    let value = decode(&bytes).ok()?;

    let encode = |value: &T| postcard::to_vec(value).expect("a decoded value can be encoded");
    let encoded = encode(&value);
    assert_eq!(
        decode(&encoded).ok().as_ref().map(encode),
        Some(encoded),
        "{}",
        std::any::type_name::<T>()
    );

    Some(value)
}

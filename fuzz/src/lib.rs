//! Runs fuzz targets: tests that give hostile bytes to a decoder. Only tests depend on this crate.
//!
//! Random bytes never pass a checksum. So a [`Target`] begins with a valid encoding, changes it as its [`Input`] says, and
//! computes the checksums again. The decoder must refuse the result or return something usable, and must not panic.
//!
//! The targets are next to their decoders, most of which are private. Their names end with `_fuzzing`. In `cargo test`, each gets
//! the same inputs every time. `scripts/fuzz` runs them with new inputs from libFuzzer.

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
/// Number of inputs among which one must be valid. A message with several names is rare.
const SEARCHED_INPUTS: usize = 50_000;
/// Number of bytes of an input that choose the changes of a message. The others are the message.
const CHANGE_BYTES: usize = 48;

/// Gives a decoder the bytes that an input describes. Returns true if the decoder has accepted them.
pub type Target = fn(&mut Input<'_>) -> bool;

/// Runs a [`Target`] as the body of a test. This is a macro because bolero names a target after the calling function.
#[macro_export]
macro_rules! run {
    ($target:expr) => {{
        let target: $crate::Target = $target;
        // bolero's own inputs have no fixed seed, so it gets none. In the build of `scripts/fuzz`, libFuzzer takes over here.
        $crate::bolero::check!().with_iterations(0).with_max_len($crate::INPUT_BYTES_MAX).for_each(|bytes: &[u8]| {
            target(&mut $crate::Input::new(bytes));
        });
        $crate::run_fixed_inputs(target);
    }};
}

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
/// If the decoder accepts or refuses almost all changed encodings. A target that no longer gets past a checksum tests nothing.
pub fn run_fixed_inputs(target: Target) {
    let (mut accepted, mut refused) = (0, 0);
    for bytes in fixed_inputs(FIXED_INPUTS) {
        let mut input = Input::new(&bytes);
        match (target(&mut input), input.has_changed_bytes()) {
            (true, true) => accepted += 1,
            (false, true) => refused += 1,
            (_, false) => {}
        }
    }
    let counts = format!("of the changed encodings, {accepted} were accepted and {refused} refused");
    assert!(accepted.min(refused) >= FIXED_INPUTS / 100, "{counts}");
    println!("{counts}");
}

/// Returns true if a target's decoder accepts any of many fixed inputs.
#[must_use]
pub fn accepts_any(target: Target) -> bool {
    fixed_inputs(SEARCHED_INPUTS).any(|bytes| target(&mut Input::new(&bytes)))
}

/// Generates a `T` in postcard, changes it in half of the cases, and decodes it.
///
/// # Panics
/// If `decode` returns a value that does not survive being encoded and decoded again.
pub fn message<T: Serialize + DeserializeOwned, E>(
    input: &mut Input<'_>,
    decode: impl Fn(&[u8]) -> Result<T, E>,
) -> Option<T> {
    let mut bytes = input.take_small_bytes_after(CHANGE_BYTES);
    if let Ok(unused) = postcard::take_from_bytes::<T>(&bytes).map(|(_, rest)| rest.len()) {
        bytes.truncate(bytes.len() - unused);
    }
    if input.one_in(2) {
        input.mutate(&mut bytes);
    }
    let value = decode(&bytes).ok()?;
    let encode = |value: &T| postcard::to_stdvec(value).expect("a decoded value can be encoded");
    let encoded = encode(&value);
    assert_eq!(decode(&encoded).ok().as_ref().map(encode), Some(encoded), "{}", std::any::type_name::<T>());
    Some(value)
}

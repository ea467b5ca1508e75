//! Sets `cfg(simulator)` on platforms where the simulator can replace system calls. Elsewhere the
//! crate is empty.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(simulator)");

    let env_is = |name, expected| std::env::var(name).is_ok_and(|value| value == expected);
    let is_supported =
        env_is("CARGO_CFG_TARGET_OS", "linux") && env_is("CARGO_CFG_TARGET_ARCH", "x86_64");
    if is_supported && !env_is("CARGO_FEATURE_LEFT_OUT", "1") {
        println!("cargo::rustc-cfg=simulator");
    }
}

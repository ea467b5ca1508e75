//! Sets `cfg(simulator)` where the simulator can replace system calls. Elsewhere the crate is empty.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(simulator)");
    let is = |name, value| std::env::var(name).is_ok_and(|found| found == value);
    let is_known = is("CARGO_CFG_TARGET_OS", "linux") && is("CARGO_CFG_TARGET_ARCH", "x86_64");
    if is_known && !is("CARGO_FEATURE_LEFT_OUT", "1") {
        println!("cargo::rustc-cfg=simulator");
    }
}

# For scripts/mutants: compares a Rust file with its mutated copy, and puts each changed function body behind a switch.
#
#   awk -v name=MUTANT -f scripts/mutant-switch.awk ORIGINAL MUTATED
#
# Prints the lines to insert into the original, each after a line number and a tab. Fails if anything but function bodies differs.
# It relies on rustfmt: the braces of a body end lines that have the indentation of the `fn`.
FNR == 1 { copy++; count = 0; place = "outside" }
{ match($0, /^ */); depth = RLENGTH }
place == "body" && depth == indent && /^ *}$/ { place = "outside" }
place == "body" { body[copy, count] = body[copy, count] opening[count] "\t" $0 "\n"; next }
{ rest[copy] = rest[copy] $0 "\n" }
/^ *(pub(\([^)]*\))? )?(async )?fn / { place = "signature"; indent = depth }
# Two bodies would not return the same `impl Trait`.
place == "signature" && (/[;}]$/ || /-> impl /) { place = "outside" }
place == "signature" && depth == indent && /[{]$/ { place = "body"; count++; if (copy == 1) opening[count] = FNR }
END {
    if (rest[1] != rest[2]) exit 1
    is_on = "static ON: std::sync::LazyLock<bool> = std::sync::LazyLock::new(|| std::env::var(\"DFS_MUTANT\").is_ok_and(|on| on == \"" name "\")); *ON"
    for (number = 1; number <= count; number++) {
        line = opening[number]
        if (body[1, number] != body[2, number]) printf "%d\tif { %s } { return {\n%s%d\t}; }\n", line, is_on, body[2, number], line
    }
}

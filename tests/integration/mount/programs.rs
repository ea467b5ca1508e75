//! Tests guarantee 106: real programs work. A second mount checks their results, so that no cache
//! can hide an error.

use dfs_tests::mount::{INSERTS, Mounted};
use dfs_tests::needs;

#[test]
pub fn sqlite_keeps_a_database() {
    needs!("sqlite3");
    let mount = Mounted::shared();
    // Each `INSERTS` adds 40 rows. A second mount must see all 80.
    mount.run(&format!(
        "{{ {INSERTS}; echo 'vacuum; pragma journal_mode=wal;'; {INSERTS}; }} | sqlite3 -bail db"
    ));
    mount
        .mount_again(&[])
        .run("is $'ok\\n80' sqlite3 db 'pragma integrity_check; select count(*) from t'");
}

#[test]
pub fn a_program_is_edited_built_and_run() {
    needs!("gcc");
    let mount = Mounted::shared();

    // `sed -i` saves as editors do: it writes another file, and renames it.
    mount.run(
        r#"echo 'int puts(const char *); int main(void) { puts("old"); }' >main.c; chmod 640 main.c
        gcc main.c -o main; is old ./main; sed -i s/old/new/ main.c; gcc -c main.c; ar rcs main.a main.o; gcc main.a -o main"#,
    );

    mount.mount_again(&[]).run("is new ./main; is 640 stat -c %a main.c");
}

//! Tests the pages for the passwords of devices.

use super::Console;
use super::browser::Browser;
use dfs_tests::drive::Drive;

#[test]
fn a_user_connects_a_drive_and_revokes_its_password() {
    let Some(mut browser) = Browser::start() else { return };
    let console = Console::start();
    console.sign_in(&mut browser, "ann", &console.add_user("ann"));

    browser.open("keys");
    browser.follow("Connect a drive");
    browser.submit();
    browser.see("name the device");
    browser.fill("Name of the device", "Ann's <b>Мак_1");
    browser.submit();
    browser.see("Map network drive");
    let drive = Drive {
        address: console.address.clone(),
        user: browser.copy("the user"),
        password: browser.copy("the password"),
        key: String::new(),
        directory: "home/ann".to_owned(),
    };
    assert_eq!(browser.copy("the address"), drive.url(""));
    assert_eq!(drive.put("a", "text").send().status, 201);

    browser.follow("Done");
    browser.see("There are no access keys");
    browser.follow("Revoke Ann's <b>Мак_1");
    browser.follow("Revoke");
    browser.see("No device has a drive");
    assert_eq!(drive.get("a").status, 401);
    let events = console.cluster.run(&["events"]).succeeds().stdout;
    assert_eq!(events.matches("ann's drive on Ann's <b>Мак_1").count(), 2, "{events}");
}

//! Tests the web console: guarantees A242 to A246 of `docs/reference/guarantees.md`.

mod access;
mod administration;
mod attacks;
mod browser;
mod commands;
mod dashboard;
mod devices;
mod edits;
mod expiry;
mod files;
mod forms;
mod limits;
mod outage;
mod pages;
mod sharing;
mod tasks;
mod together;
mod transfers;

use browser::Browser;
use dfs_tests::clock::Clock;
use dfs_tests::cluster::Cluster;
use dfs_tests::provider::IdentityProvider;
use dfs_tests::s3::{Request, Response};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use tempfile::TempDir;

/// A GIF picture that is one pixel wide.
const PICTURE: &[u8] =
    b"GIF89a\x01\0\x01\0\x80\0\0\0\0\0\xff\xff\xff,\0\0\0\0\x01\0\x01\0\0\x02\x02D\x01\0;";

/// A local cluster with its console.
struct Console {
    cluster: Arc<Cluster>,
    /// The console's host and port.
    address: String,
    /// The password of the administrator `dev`.
    password: String,
    scratch: TempDir,
}

/// A session without a browser.
struct Session {
    address: String,
    home: String,
    cookie: String,
}

impl Console {
    fn start() -> Console {
        Console::on(Cluster::empty(), "1")
    }

    /// Starts a cluster whose clock can be moved.
    fn with_clock() -> (Console, Clock) {
        let (cluster, clock) = Cluster::with_clock();
        (Console::on(cluster, "1"), clock)
    }

    /// Starts the nodes, and finds the way in as a newcomer does: in the output of `cluster up`.
    fn on(cluster: Cluster, metadata_nodes: &str) -> Console {
        let result = cluster.launcher(&["up", "-m", metadata_nodes, "-s", "1", "-d"]).succeeds();
        let output = result.stdout + &result.stderr;

        let password = fs::read_to_string(cluster.path().join("password")).unwrap();
        let password = password.trim().to_owned();
        assert!(output.contains(&password), "{output}");
        let line = output.lines().find(|line| line.contains("in a browser")).unwrap();
        let address = line.split_once("http://").unwrap().1.split([' ', ',', ';']).next().unwrap();

        let cluster = Arc::new(cluster);
        Console { address: address.to_owned(), password, scratch: cluster.scratch(), cluster }
    }

    fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Adds a user who may own a bucket, and returns the password.
    fn add_user(&self, name: &str) -> String {
        self.cluster.run(&["users", "add", name, "--no-file", "--buckets", "1"]).succeeds();
        self.cluster.run(&["users", "password", name]).succeeds().stdout.trim().to_owned()
    }

    /// Writes a file for a browser to upload.
    fn local_file(&self, name: &str, content: &[u8]) -> PathBuf {
        let path = self.scratch.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        path
    }

    #[track_caller]
    fn sign_in(&self, browser: &mut Browser, user: &str, password: &str) {
        browser.open(&self.url());
        browser.fill("Name", user);
        browser.fill("Password", password);
        browser.submit();
        browser.see("Sign out");
    }

    fn send_password(&self, user: &str, password: &str) -> Response {
        let request = Request::new(&self.address, None, "POST", "/").header("origin", self.url());
        request.body(format!("user={user}&password={password}")).send()
    }

    #[track_caller]
    fn session(&self, user: &str, password: &str) -> Session {
        let response = self.send_password(user, password);
        let line = response.header("set-cookie").unwrap_or_else(|| panic!("{}", response.text()));
        let (cookie, rest) = line.split_once("; Path=").unwrap();
        let home = rest.split_once(';').unwrap().0.to_owned();
        Session { address: self.address.clone(), home, cookie: cookie.to_owned() }
    }
}

impl Browser {
    /// Signs in to the console at `url` through its provider.
    #[track_caller]
    fn sign_in_at(&mut self, url: &str, provider: &IdentityProvider, login: &str) {
        // Make the provider ask again.
        self.forget_cookies();
        self.open(url);
        self.click(&format!("Continue with {}", provider.issuer[8..].trim_end_matches('/')));
        self.fill("Enter any login", login);
        self.fill("and password", "any");
        self.submit();
        self.click("Continue");
        self.see("Sign out");
    }
}

impl Session {
    /// Returns a request with the session's path and cookie, but without an origin.
    fn request(&self, method: &str, page: &str) -> Request {
        let target = format!("{}{page}", self.home);
        Request::new(&self.address, None, method, &target).header("cookie", &self.cookie)
    }

    fn get(&self, page: &str) -> Response {
        self.request("GET", page).send()
    }

    /// Returns a request from the console's own origin.
    fn change(&self, method: &str, page: &str) -> Request {
        self.request(method, page).header("origin", format!("http://{}", self.address))
    }
}

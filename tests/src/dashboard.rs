//! Runs the dashboard, and requests its pages.

use crate::cluster::{Cluster, TIMEOUT, wait_until};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, ChildStdout};

/// A running `dfs-cli dashboard`.
pub struct Dashboard {
    pub process: Child,
    /// The dashboard's output. Each login link works once, and the dashboard then prints a new one.
    links: BufReader<ChildStdout>,
    /// The last link that the dashboard printed.
    pub link: String,
}

/// The secrets that a browser receives when it opens a login link.
pub struct Session {
    /// The secret path below which the session's pages are served.
    pub home: String,
    pub cookie: String,
}

impl Dashboard {
    /// Starts the dashboard on a free port, and waits for its first login link.
    pub fn start(cluster: &Cluster) -> Dashboard {
        let mut process = cluster.command(&["dashboard", "--port", "0"]).spawn().unwrap();
        let links = BufReader::new(process.stdout.take().unwrap());
        let mut dashboard = Dashboard { process, links, link: String::new() };
        dashboard.read_link();
        dashboard
    }

    /// Reads the next single-use login link from the dashboard's output.
    pub fn read_link(&mut self) {
        self.link = (&mut self.links).lines().next().expect("a link").unwrap();
    }

    /// Returns the address and the path of the link.
    pub fn link_parts(&self) -> (&str, &str) {
        let rest = self.link.strip_prefix("http://").unwrap();
        rest.split_at(rest.find('/').unwrap())
    }

    /// Sends a request, and returns the whole response.
    pub fn request(&self, method: &str, path: &str, headers: &str) -> String {
        let mut connection = TcpStream::connect(self.link_parts().0).unwrap();
        connection.set_read_timeout(Some(2 * TIMEOUT)).unwrap();

        let request = format!("{method} {path} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n");
        connection.write_all(request.as_bytes()).unwrap();

        let mut response = String::new();
        connection.read_to_string(&mut response).unwrap();
        response
    }

    /// Logs in with the current single-use link, and reads the link that replaces it.
    pub fn enter(&mut self) -> Session {
        let response = self.request("GET", self.link_parts().1, "Host: localhost");
        let line =
            response.lines().find_map(|line| line.strip_prefix("set-cookie: ")).expect("a cookie");
        let [cookie, path, "HttpOnly", "SameSite=Strict"] =
            line.split("; ").collect::<Vec<_>>()[..]
        else {
            panic!("{line}");
        };

        self.read_link();
        Session { home: path.strip_prefix("Path=").unwrap().to_owned(), cookie: cookie.to_owned() }
    }

    /// Requests a page as the session's browser would.
    pub fn get(&self, Session { home, cookie }: &Session, page: &str) -> String {
        // Send an unrelated cookie too, as a browser may.
        self.request(
            "GET",
            &format!("{home}{page}"),
            &format!("Host: localhost\r\nCookie: other=1; {cookie}"),
        )
    }

    /// Waits until a page's text contains all of `parts`. Returns the page's HTML.
    #[track_caller]
    pub fn wait_for(&self, session: &Session, page: &str, parts: &[&str]) -> String {
        let mut html = String::new();
        wait_until(&format!("the page {page:?} has {parts:?}"), || {
            html = self.get(session, page);
            let text = text_of(&html);
            parts.iter().all(|part| text.contains(part))
        });
        html
    }
}

impl Drop for Dashboard {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Replaces the tags of a page by single spaces.
pub fn text_of(html: &str) -> String {
    // After splitting at `<`, each part has the form `tag>text`.
    let texts = html.split('<').filter_map(|part| Some(part.split_once('>')?.1));
    texts.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
}

//! Names the keys that MinIO stores but does not list.
//!
//! MinIO keeps an object as a directory with the file `xl.meta`, and no listing looks inside. So
//! while `a` has a version, `a/b` can be read but not found. The usage counts of a server with
//! several drives miss it too. Only the API behind `mc support inspect` shows it, which returns
//! the files on all drives that match a pattern. The patterns here usually match nothing.

use crate::bucket::Bucket;
use crate::is_fatal;
use crate::listing::directory_of;
use dfs_client::NameBytes;
use dfs_client::failure::Failure;
use dfs_client::s3::Request;
use futures_util::stream::{self, TryStreamExt};
use rawzip::ZipArchive;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;
use tokio::time::timeout;

/// How to go on if the import cannot search.
const ADVICE: &str = "docs/operating/migrate-minio.md shows how to search the drives";

const METADATA_FILE: &str = "xl.meta";
/// MinIO stores the key `a/` as `a` with this suffix.
const DIRECTORY_SUFFIX: &str = "__XLDIR__";

/// Maximum number of places that wait for a search.
const WAITING_PLACES_MAX: usize = 256;
/// Number of found keys from which on they no longer wait for the end of the copy.
const WAITING_KEYS_MAX: usize = 10_000;
const PARALLEL_SEARCHES_MAX: usize = 8;
/// Maximum number of objects in one search. MinIO holds all of their paths in memory.
const OBJECTS_MAX: u64 = 1_000_000;
/// Maximum time for one search. It ends before a silent request would be repeated.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(100);
/// Maximum size of the files that match one pattern.
const ARCHIVE_BYTES_MAX: usize = 16 << 20;

/// Searches below the keys of a listing, while they are copied.
pub struct Search<'a> {
    bucket: &'a Bucket<'a>,
    previous: Option<String>,
    /// The number of keys in the directory of `previous`, while it has shown no subdirectory.
    flat_keys: Option<u64>,
    /// The objects to look below. A directory, which is empty or ends with a slash, stands for all
    /// of its objects.
    places: Vec<String>,
    /// Each key that was found, after the object that may hide it.
    found: RefCell<Vec<(String, String)>>,
    /// The places that were not searched completely.
    gaps: RefCell<Gaps>,
    /// True after the source has refused a search.
    has_failed: bool,
}

#[derive(Default)]
struct Gaps {
    count: u64,
    /// The first place, and its cause.
    example: Option<String>,
}

impl<'a> Search<'a> {
    pub fn new(bucket: &'a Bucket<'a>) -> Search<'a> {
        Search {
            bucket,
            previous: None,
            flat_keys: None,
            places: Vec::new(),
            found: RefCell::default(),
            gaps: RefCell::default(),
            has_failed: false,
        }
    }

    /// Takes the next key of the source's listing, or `None` at its end.
    pub async fn add(&mut self, key: Option<&str>) -> Result<(), Failure> {
        if self.has_failed {
            return Ok(());
        }
        match self.advance(key).await {
            Err(cause) if !is_fatal(&cause) => {
                self.has_failed = true;
                self.gaps.take();
                self.miss("", cause);
                Ok(())
            }
            result => result,
        }
    }

    /// Reports each hidden key as an omission. Call it after the copy.
    pub async fn report_keys(&self) -> Result<(), Failure> {
        let Search { bucket, .. } = self;
        for (obstacle, key) in self.found.take() {
            // A key is listed if it is in another erasure set than its obstacle, or in a new
            // directory.
            if !bucket.import.options.skipped.contains(&bucket.path(&key))
                && bucket.list_cluster(&key).find(&key).await?.is_empty()
                && !bucket.list_source(&obstacle).find(&obstacle).await?.is_empty()
            {
                let obstacle = NameBytes::from(&obstacle);
                let cause = format!("MinIO does not list it while {obstacle} has a version");
                bucket.import.omit(NameBytes::from(&bucket.path(&key)), cause);
            }
        }
        Ok(())
    }

    /// Reports where the search was incomplete. The last run may have lost keys there.
    pub fn report_gaps(self) {
        let Bucket { import, name, .. } = self.bucket;
        let Gaps { count, example: Some(example) } = self.gaps.take() else { return };
        let others = if count > 1 { format!(", and {} more", count - 1) } else { String::new() };
        let cause = format!("not searched for keys that MinIO hides: {example}{others}; {ADVICE}");

        if import.options.deletes {
            import.omit(name, cause);
        } else {
            import.observer.report(&format!("note: {name}: {cause}"));
        }
    }

    async fn advance(&mut self, key: Option<&str>) -> Result<(), Failure> {
        let previous = std::mem::replace(&mut self.previous, key.map(str::to_owned));
        let directory = directory_of(previous.as_deref().unwrap_or_default());

        // One pattern covers a directory, unless it would also match the listed keys below it.
        match (self.flat_keys.take(), key.filter(|key| key.starts_with(directory))) {
            (None, _) => {}
            (Some(keys), Some(key)) if directory_of(key) == directory => {
                self.flat_keys = Some(keys + 1);
                return Ok(());
            }
            (Some(_), Some(_)) => {
                let bucket = self.bucket;
                let mut again = bucket.list_source(directory);
                while let Some(key) = again.take_in(directory).await? {
                    self.add_object(&key).await?;
                }
            }
            (Some(..=OBJECTS_MAX), None) => self.add_place(directory).await?,
            (Some(_), None) => self.miss(directory, "too many objects"),
        }

        let Some(key) = key else { return self.search_places().await };
        if previous.as_ref().is_some_and(|previous| previous.starts_with(directory_of(key))) {
            return self.add_object(key).await;
        }
        self.flat_keys = Some(1);
        Ok(())
    }

    async fn add_object(&mut self, key: &str) -> Result<(), Failure> {
        if key.ends_with('/') { Ok(()) } else { self.add_place(key).await }
    }

    async fn add_place(&mut self, place: &str) -> Result<(), Failure> {
        self.places.push(place.to_owned());
        if self.places.len() < WAITING_PLACES_MAX { Ok(()) } else { self.search_places().await }
    }

    async fn search_places(&mut self) -> Result<(), Failure> {
        let places = stream::iter(std::mem::take(&mut self.places).into_iter().map(Ok));
        let search = async |place: String| self.look_below(&place).await;
        places.try_for_each_concurrent(PARALLEL_SEARCHES_MAX, search).await
    }

    async fn look_below(&self, place: &str) -> Result<(), Failure> {
        let wildcard = if directory_of(place) == place { "*" } else { "" };
        let objects = escape(place) + wildcard;

        // An object's own files are at most two levels below it. `**` would need only one pattern,
        // but matches nothing at all if a name ends with a backslash.
        let mut paths = BTreeSet::new();
        for pattern in [format!("{objects}/*/{METADATA_FILE}"), format!("{objects}/*/*/*")] {
            let Ok(found) = timeout(SEARCH_TIME_MAX, self.find(place, &pattern)).await else {
                self.miss(place, "it takes too long");
                break;
            };
            paths.extend(found?);
        }

        let mut prefixes = BTreeSet::new();
        for path in &paths {
            let parent = directory_of(path.trim_suffix('/'));
            if path.ends_with('/') {
                prefixes.insert(parent);
            } else if path[parent.len()..] == *METADATA_FILE {
                let key = parent.trim_suffix('/');
                let directory = key.strip_suffix(DIRECTORY_SUFFIX).map(|name| format!("{name}/"));
                self.name(place, directory.as_deref().unwrap_or(key)).await?;
            }
        }

        // MinIO lists the deeper keys if the prefix leads past the object that hides them.
        for prefix in prefixes {
            let mut listing = self.bucket.list_source(prefix);
            while let Some(key) = listing.key().await? {
                listing.take(&key).await?;
                self.name(place, &key).await?;
            }
        }
        Ok(())
    }

    /// Remembers a key that was found below a place.
    async fn name(&self, place: &str, key: &str) -> Result<(), Failure> {
        let depth = place.matches('/').count();
        let end = key.match_indices('/').nth(depth).map_or(key.len(), |(slash, _)| slash);
        self.found.borrow_mut().push((key[..end].to_owned(), key.to_owned()));

        let is_full = self.found.borrow().len() >= WAITING_KEYS_MAX;
        if is_full { self.report_keys().await } else { Ok(()) }
    }

    /// Returns the paths in the bucket that match a pattern. A directory's ends with a slash.
    async fn find(&self, place: &str, pattern: &str) -> Result<BTreeSet<String>, Failure> {
        let Bucket { import, name, .. } = self.bucket;
        let request = Request::new("GET", "minio/admin/v3/inspect-data");
        let request = request.query("volume", name).query("file", pattern);
        match import.server.open(request).await?.into_body().collect(ARCHIVE_BYTES_MAX).await {
            Ok(response) => {
                let paths = decrypt(&response).and_then(|zip| paths_in(&zip, pattern));
                paths.ok_or_else(|| Failure::other("the response has an unknown form"))
            }
            Err(cause) => {
                let cause = format!("cannot name all keys that MinIO hides ({cause}); {ADVICE}");
                import.omit(NameBytes::from(&self.bucket.path(place)), cause);
                Ok(BTreeSet::new())
            }
        }
    }

    fn miss(&self, place: &str, cause: impl Display) {
        let path = NameBytes::from(&self.bucket.path(place));
        let mut gaps = self.gaps.borrow_mut();
        gaps.count += 1;
        gaps.example.get_or_insert_with(|| format!("{path} ({cause})"));
    }
}

/// Returns a pattern for Go's `filepath.Match` that matches only `name`.
fn escape(name: &str) -> String {
    name.replace('[', "[[]").replace('*', "[*]").replace('?', "[?]").replace('\\', r"[\\]")
}

/// Decrypts a response: the byte 1, a key, and a stream of the library `secure-io/sio-go`.
fn decrypt(response: &[u8]) -> Option<Vec<u8>> {
    const FRAGMENT_BYTES: usize = (16 << 10) + 16;
    const LAST_FRAGMENT: u8 = 0x80;

    let (key, stream) = response.strip_prefix(&[1])?.split_at_checked(32)?;
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).ok()?);
    let nonce = |number: u32| {
        let mut bytes = [0; NONCE_LEN];
        bytes[8..].copy_from_slice(&number.to_le_bytes());
        Nonce::assume_unique_for_key(bytes)
    };
    let tag = key.seal_in_place_separate_tag(nonce(0), Aad::empty(), &mut []).ok()?;

    let mut plain = Vec::new();
    let mut fragments = stream.chunks(FRAGMENT_BYTES).zip(1..).peekable();
    while let Some((fragment, number)) = fragments.next() {
        let flag = if fragments.peek().is_none() { LAST_FRAGMENT } else { 0 };
        let label = Aad::from([&[flag][..], tag.as_ref()].concat());
        let mut bytes = fragment.to_vec();
        plain.extend_from_slice(key.open_in_place(nonce(number), label, &mut bytes).ok()?);
    }
    Some(plain)
}

/// Returns the names in an archive without their host, drive and bucket.
fn paths_in(zip: &[u8], pattern: &str) -> Option<BTreeSet<String>> {
    let slashes = pattern.matches('/').count();
    let archive = ZipArchive::from_slice(zip).ok()?;
    let mut headers = archive.entries();

    let mut paths = BTreeSet::new();
    while let Some(header) = headers.next_entry().ok()? {
        let name = String::from_utf8_lossy(header.file_path().as_ref()).into_owned();
        let start = name.trim_suffix('/').rmatch_indices('/').nth(slashes);
        paths.extend(start.map(|(slash, _)| name[slash + 1..].to_owned()));
    }
    Some(paths)
}

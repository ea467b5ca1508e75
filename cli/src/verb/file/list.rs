//! `list`: prints files, directories and open (unfinished) uploads. Prints each page as it arrives.

use crate::command::connect::ClusterArgs;
use crate::command::exit::Exit;
use crate::command::failure::Failure;
use crate::command::runtime::run_with_client;
use crate::view::json;
use crate::view::moment::{span_ms, utc};
use crate::view::output::print;
use crate::view::table::Table;
use clap::Args;
use dfs_client::report::{DeletedFileReport, EntryReport, OpenUploadReport, chunk_count};
use dfs_client::{Client, ClientError, NameBytes};
use dfs_core::id::{BlobNumber, InodeId};
use dfs_core::limit::{LIST_PAGE_MAX, NAME_BYTES_MAX};
use dfs_core::name::FileName;
use dfs_core::unit::ByteCount;
use dfs_core::wire::metadata::{
    DeletedFile, DeletedPage, EntryPage, ListDeleted, ListEntry, ListFiles, ListLevel, ListUploads, OpenUpload,
    RemovalReason, UploadList,
};

const EXAMPLES: &str = "\
Examples:
  dfs-cli list
  dfs-cli list --prefix photos/
  dfs-cli list --prefix photos/ --delimiter /
  dfs-cli list --deleted
  dfs-cli list --json | jq -r '.entries[].name'";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ListArgs {
    /// List only names that begin with this text
    #[arg(short, long, default_value = "", hide_default_value = true)]
    prefix: NameBytes,
    /// List directories instead of the files below them
    #[arg(long, value_name = "/", value_parser = ["/"])]
    delimiter: Option<String>,
    /// Also list open (unfinished) uploads
    #[arg(long)]
    all: bool,
    /// List the files and directories that can be restored, instead of existing ones
    #[arg(long, conflicts_with_all = ["delimiter", "all"])]
    deleted: bool,
    /// Maximum number of files and directories, and of open uploads [default: no limit]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Print JSON (described in docs/JSON.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// How to print a list of rows, as a table or as JSON.
struct Format<R, const N: usize> {
    /// Names of two JSON fields: the list of rows, and whether the limit left out any rows.
    fields: (&'static str, &'static str),
    json: fn(&R) -> String,
    table: fn(&[R]) -> Table<N>,
    if_none: &'static str,
}

impl ListArgs {
    pub fn run(self) -> Result<(), Failure> {
        if self.prefix.len() > NAME_BYTES_MAX {
            let message = format!("the prefix is longer than {NAME_BYTES_MAX} bytes, the limit for names");
            return Err(Failure::new(Exit::Usage, message));
        }
        run_with_client(|world| self.cluster.client(world), async |_, client| self.list(client).await)
    }

    async fn list(&self, client: &Client) -> Result<(), Failure> {
        if self.deleted {
            self.list_deleted(client).await?;
        } else {
            self.list_existing(client).await?;
        }
        if self.json { print("}\n") } else { Ok(()) }
    }

    async fn list_deleted(&self, client: &Client) -> Result<(), Failure> {
        let files = async |after: Option<&Vec<u8>>, limit| {
            let (prefix, after) = (self.prefix.clone(), after.cloned());
            let request = ListDeleted { prefix, whole_name: false, after, limit };
            let DeletedPage { files, next } = client.tree().list_deleted_page(&request).await?;
            Ok((files, next))
        };
        let format = Format {
            fields: ("deleted_files", "more"),
            json: |file: &DeletedFile| json::line(&DeletedFileReport::from(file)),
            table: deleted_table,
            if_none: "no deleted files",
        };
        self.print_pages(&format, files, if self.json { "{" } else { "" }).await
    }

    async fn list_existing(&self, client: &Client) -> Result<(), Failure> {
        let prefix = || self.prefix.clone();
        let entries = async |after: Option<&NameBytes>, limit| {
            let after = after.cloned();
            let EntryPage { mut entries, more } = match self.delimiter {
                Some(_) => {
                    let request = ListLevel { start: InodeId::ROOT, prefix: prefix(), after, limit };
                    client.tree().list_level_page(&request).await?
                }
                None => client.tree().list_page(&ListFiles { prefix: prefix(), after, limit }).await?,
            };
            let next = entries.last().filter(|_| more).map(ListEntry::text);
            if self.delimiter.is_none() {
                // The files in the other directories show that these exist.
                entries.retain(|entry| !matches!(entry, ListEntry::Directory(info) if info.entries > 0));
            }
            Ok((entries, next))
        };
        let format = Format {
            fields: ("entries", "more"),
            json: |entry: &ListEntry| json::line(&EntryReport::from(entry)),
            table: entry_table,
            if_none: "no files",
        };
        self.print_pages(&format, entries, if self.json { "{" } else { "" }).await?;
        if self.all {
            let uploads = async |after: Option<&(FileName, BlobNumber)>, limit| {
                let request = ListUploads { prefix: prefix(), after: after.cloned(), limit };
                let UploadList { uploads, more } = client.tree().list_uploads_page(&request).await?;
                let next = uploads.last().filter(|_| more).map(|upload| (upload.name.clone(), upload.blob));
                Ok((uploads, next))
            };
            let format = Format {
                fields: ("open_uploads", "more_open_uploads"),
                json: |upload: &OpenUpload| json::line(&OpenUploadReport::from(upload)),
                table: upload_table,
                if_none: "no open uploads",
            };
            self.print_pages(&format, uploads, if self.json { ",\n" } else { "\n" }).await?;
        }
        Ok(())
    }

    /// Prints all pages as a table, or as two fields of a JSON object. `fetch` returns the rows of the page after a
    /// position, and the position at its end if there are more. Prints nothing until there are rows to print.
    async fn print_pages<R, P: PartialEq, const N: usize>(
        &self,
        format: &Format<R, N>,
        mut fetch: impl AsyncFnMut(Option<&P>, u32) -> Result<(Vec<R>, Option<P>), ClientError>,
        opening: &str,
    ) -> Result<(), Failure> {
        let (rows_field, more_field) = format.fields;
        let mut left = self.limit.unwrap_or(u64::MAX);
        let (mut position, mut is_first) = (None, true);
        let more = loop {
            let limit = u32::try_from(left.min(LIST_PAGE_MAX as u64)).unwrap_or(u32::MAX);
            let (page, next) = fetch(position.as_ref(), limit).await?;
            left = left.saturating_sub(page.len() as u64);
            // A page that ends where it begins would cause an endless loop.
            let more = next.is_some() && next != position;
            let is_last = left == 0 || !more;
            if !page.is_empty() || is_first && is_last {
                let rows = || page.iter().map(format.json).collect::<Vec<_>>().join(",\n");
                print(match (is_first, self.json) {
                    (true, true) => format!("{opening}\"{rows_field}\":[\n{}", rows()),
                    (true, false) if page.is_empty() => format!("{opening}{}\n", format.if_none),
                    (true, false) => format!("{opening}{}", (format.table)(&page)),
                    (false, true) => format!(",\n{}", rows()),
                    (false, false) => (format.table)(&page).without_heading().to_string(),
                })?;
                is_first = false;
            }
            if is_last {
                break more;
            }
            position = next;
        };
        if self.json { print(format_args!("\n],\"{more_field}\":{more}")) } else { Ok(()) }
    }
}

fn entry_table(entries: &[ListEntry]) -> Table<6> {
    let mut table = Table::new([">ID", ">SIZE", ">CHUNKS", ">COPIES", "MODIFIED (UTC)", "NAME"]);
    for entry in entries {
        match entry {
            ListEntry::Directory(_) => table.row([&"-", &"-", &"-", &"-", &"-", &entry.text()]),
            ListEntry::File(file) => table.row([
                &file.inode,
                &ByteCount(file.size),
                &chunk_count(file).map_or("-".to_owned(), |chunks| chunks.to_string()),
                &file.replication,
                &utc(file.attributes.modified),
                &file.name,
            ]),
        }
    }
    table
}

fn deleted_table(files: &[DeletedFile]) -> Table<5> {
    let mut table = Table::new([">ID", ">SIZE", "WHAT HAPPENED", "RESTORABLE FOR", "NAME"]);
    for DeletedFile { entry, reason, removed_ms, left_ms, .. } in files {
        let (id, size) = match (entry, reason) {
            (ListEntry::Directory(_), _) => ("-".to_owned(), "-".to_owned()),
            // The inode has other bytes now, so only the revision identifies this version.
            (ListEntry::File(file), RemovalReason::Overwritten) => {
                (file.revision().to_string(), ByteCount(file.size).to_string())
            }
            (ListEntry::File(file), _) => (file.inode.to_string(), ByteCount(file.size).to_string()),
        };
        let happened = format!("{reason} {} ago", span_ms(*removed_ms));
        table.row([&id, &size, &happened, &span_ms(*left_ms), &entry.text()]);
    }
    table
}

fn upload_table(uploads: &[OpenUpload]) -> Table<5> {
    let mut table = Table::new([">BLOB", ">SIZE", ">UPLOADED CHUNKS", ">IDLE", "OPEN UPLOAD"]);
    for upload in uploads {
        let (size, chunks) = match upload.size_hint {
            Some(size) => {
                let all = upload.chunk_size.chunk_count(size);
                (ByteCount(size).to_string(), format!("{} of {all}", upload.chunks))
            }
            None => ("unknown".to_owned(), upload.chunks.to_string()),
        };
        table.row([&upload.blob, &size, &chunks, &span_ms(upload.idle_ms), &upload.name]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::json::tests::{assert_documented, directory_info, file_info, trash_item, value};
    use dfs_core::time::WallTime;
    use dfs_core::unit::ChunkSize;
    use dfs_core::wire::metadata::FileInfo;
    use serde_json::json;

    #[test]
    fn files_and_directories_are_listed_with_their_names_last() {
        let file =
            FileInfo { attributes: WallTime(1_795_336_565_000).into(), ..file_info("photos/cat.jpg", (4 << 20) + 1) };
        let entries = [ListEntry::Directory(directory_info("photos/2026", 3)), ListEntry::File(file)];
        assert_eq!(
            entry_table(&entries).to_string(),
            "ID     SIZE  CHUNKS  COPIES  MODIFIED (UTC)       NAME\n \
              -        -       -       -  -                    photos/2026/\n \
              7  4.0 MiB       2       3  2026-11-22 08:36:05  photos/cat.jpg\n"
        );
        let json = entries.each_ref().map(|entry| value(&EntryReport::from(entry)));
        assert_eq!(json[0], json!({ "type": "directory", "name": "photos/2026/", "entries": 3 }));
        assert_eq!((&json[1]["type"], &json[1]["modified"]), (&"file".into(), &"2026-11-22T08:36:05Z".into()));
        assert_documented("list", &[json!({ "entries": json, "more": false })]);
    }

    #[test]
    fn a_deleted_file_shows_for_how_long_it_can_be_restored() {
        let file = |reason| trash_item(ListEntry::File(file_info("photos/cat.jpg", 2048)), reason);
        let directory = trash_item(ListEntry::Directory(directory_info("photos", 0)), RemovalReason::Deleted);
        let files =
            [directory, file(RemovalReason::Deleted), file(RemovalReason::Replaced), file(RemovalReason::Overwritten)];
        assert_eq!(
            deleted_table(&files).to_string().lines().collect::<Vec<_>>(),
            [
                "   ID   SIZE  WHAT HAPPENED               RESTORABLE FOR  NAME",
                "    -      -  deleted 4 min 10 s ago      1 h 0 min       photos/",
                "    7  2 KiB  deleted 4 min 10 s ago      1 h 0 min       photos/cat.jpg",
                "    7  2 KiB  replaced 4 min 10 s ago     1 h 0 min       photos/cat.jpg",
                "7@230  2 KiB  overwritten 4 min 10 s ago  1 h 0 min       photos/cat.jpg",
            ]
        );
        let json = files.each_ref().map(|file| value(&DeletedFileReport::from(file)));
        assert_eq!(json.each_ref().map(|item| &item["reason"]), ["deleted", "deleted", "replaced", "overwritten"]);
        assert_eq!((&json[0]["type"], &json[3]["revision"]), (&"directory".into(), &"7@230".into()));
        assert_documented("list --deleted", &[json!({ "deleted_files": json, "more": false })]);
    }

    #[test]
    fn an_open_upload_shows_how_far_it_is_and_since_when_nothing_happens() {
        let sized = OpenUpload {
            blob: BlobNumber(9),
            name: FileName::new("a").unwrap(),
            chunk_size: ChunkSize::default(),
            chunks: 3,
            size_hint: Some(40 << 20),
            idle_ms: 250_000,
        };
        let unsized_ = OpenUpload { size_hint: None, ..sized.clone() };
        assert_eq!(
            upload_table(&[sized, unsized_.clone()]).to_string().lines().collect::<Vec<_>>(),
            [
                "BLOB     SIZE  UPLOADED CHUNKS        IDLE  OPEN UPLOAD",
                "   9   40 MiB          3 of 10  4 min 10 s  a",
                "   9  unknown                3  4 min 10 s  a",
            ]
        );
        let uploads = [value(&OpenUploadReport::from(&unsized_))];
        assert!(uploads[0]["size_bytes"].is_null());
        let json = json!({ "entries": [], "more": false, "open_uploads": uploads, "more_open_uploads": false });
        assert_documented("list --all", &[json]);
    }
}

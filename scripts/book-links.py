"""An mdBook preprocessor that keeps links to the rest of the repository working in the book.

The manual is written to be read in a checkout too, so it links to files outside docs/. Each of
those files becomes a page in an appendix. Pages for contributors are not part of the book, so a
link to one becomes its path in the source tree. Links to a README.md are pointed at index.html,
which is what mdBook calls that page. A link to a missing file fails the build.
"""

import json
import os
import re
import sys
from pathlib import Path

DOCS = Path("docs")
APPENDIX = Path("repository")
FOR_CONTRIBUTORS = ["docs/internals", "CONTRIBUTING.md", "sim", "support"]

# Code is matched first, so that anything in it that looks like a link is left alone.
CODE_OR_LINK = re.compile(
    r"(?P<ticks>`+).*?(?P=ticks)"
    r"|\[(?P<text>[^\[\]]*)\]\((?P<file>[^\s():#]+)(?P<anchor>#[^\s)]*)?\)",
    re.DOTALL,
)


def is_in_docs(source):
    """Returns true if mdBook renders or copies the file without our help."""
    return source.is_file() and DOCS in source.parents


def book_path(source):
    """Returns where a file or directory of the repository ends up in the book."""
    if is_in_docs(source):
        path = source.relative_to(DOCS)
    else:
        path = APPENDIX / (source if source.suffix == ".md" else f"{source}.md")

    return path.with_name("index.md") if path.name == "README.md" else path


def as_markdown(source):
    """Returns the text of the appendix page for a file or directory."""
    if source.is_dir():
        names = sorted(entry.name for entry in source.iterdir())
        return f"# {source}\n\n" + "".join(f"- [{name}]({source.name}/{name})\n" for name in names)

    text = source.read_text(encoding="utf-8")
    if source.suffix == ".md":
        return text
    return f"# {source}\n\n`````{source.suffix[1:] or 'text'}\n{text}\n`````\n"


def rewrite_links(source, text, appendix_sources):
    """Returns a page with its links rewritten. Adds targets outside docs/ to `appendix_sources`."""

    def rewrite(match):
        if not match["file"]:
            return match[0]

        target = Path(os.path.normpath(source.parent / match["file"]))
        if (target / "README.md").exists():
            target /= "README.md"
        if not target.exists():
            sys.exit(f"error: {source} links to {match['file']}, which does not exist")
        if any(target.is_relative_to(path) for path in FOR_CONTRIBUTORS):
            return f"{match['text']} (`{target}`)"
        if not is_in_docs(target):
            appendix_sources.add(target)

        link = os.path.relpath(book_path(target), book_path(source).parent)
        return f"[{match['text']}]({link}{match['anchor'] or ''})"

    return CODE_OR_LINK.sub(rewrite, text)


def chapters(items):
    """Yields the chapters among mdBook's items, at any depth."""
    for item in items:
        if "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def new_chapter(name, path, content, number):
    """Returns an mdBook item. The length of `number` sets its depth in the sidebar."""
    return {
        "Chapter": {
            "name": name,
            "content": content,
            "number": number,
            "sub_items": [],
            "path": str(path),
            "source_path": str(path),
            "parent_names": [],
        }
    }


def build_appendix(sources, number):
    """Returns a chapter with a page for each of `sources`, and for each file they link to."""
    pages = {}
    while pending := sources - pages.keys():
        for source in pending:
            pages[source] = rewrite_links(source, as_markdown(source), sources)

    title = "Files from the repository"
    appendix = new_chapter(title, APPENDIX / "contents.md", f"# {title}\n\n", [number])
    for position, source in enumerate(sorted(pages), start=1):
        path = book_path(source)
        page = new_chapter(str(source), path, pages[source], [number, position])
        appendix["Chapter"]["sub_items"].append(page)
        appendix["Chapter"]["content"] += f"- [{source}]({path.relative_to(APPENDIX)})\n"

    return appendix


def main():
    # mdBook first asks whether we support its renderer. Exiting successfully means yes.
    if sys.argv[1:2] == ["supports"]:
        return

    context, book = json.load(sys.stdin)
    os.chdir(context["root"])

    appendix_sources = set()
    for chapter in chapters(book["items"]):
        source = DOCS / chapter["source_path"]
        chapter["content"] = rewrite_links(source, chapter["content"], appendix_sources)

    book["items"].append(build_appendix(appendix_sources, len(book["items"])))
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()

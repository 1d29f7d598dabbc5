"""Collects the sources of the site for mdBook: the manual, every file that it links to, and the navigation.

Files keep their paths from the top of the repository, so relative links work as they do in a checkout.
"""

import argparse
import shutil
import subprocess
import sys
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path
from urllib.parse import urlsplit

from markdown_it import MarkdownIt
from markdown_it.token import Token

TOP = Path(__file__).resolve().parents[2]
README, INDEX = Path("README.md"), Path("docs/README.md")
PICTURES = {".png", ".svg"}
MARKDOWN = MarkdownIt().enable("table")


def parse(page: Path) -> list[Token]:
    return MARKDOWN.parse((TOP / page).read_text("utf-8"))


def title(page: Path) -> str:
    """Returns the first heading of a page, or its path if it has none."""
    headings = (text.content for token, text in pairwise(parse(page)) if token.type == "heading_open")
    return next(headings, str(page))


def links(page: Path, tokens: list[Token]) -> Iterator[tuple[str, Path]]:
    """Yields the links and pictures that point into the repository: each as it is written, and its target."""
    for child in (child for token in tokens for child in token.children or []):
        link = str(child.attrs.get("href") or child.attrs.get("src") or "")
        url = urlsplit(link)
        if url.scheme or not url.path:
            continue
        target = (TOP / page.parent / url.path).resolve()
        if not (target.exists() and target.is_relative_to(TOP)):
            sys.exit(f"error: {page} links to {link}, which is not in the repository")
        yield link, target.relative_to(TOP)


def as_text(path: Path) -> str:
    """Returns the content of a file, or the names of the files in a folder."""
    if (TOP / path).is_dir():
        return subprocess.check_output(["git", "ls-files", path], cwd=TOP, text=True)
    return (TOP / path).read_text("utf-8")


def place(book: Path, path: Path | str) -> Path:
    """Returns where a file goes in the book, and creates its folder."""
    (book / path).parent.mkdir(parents=True, exist_ok=True)
    return book / path


def copy_page(book: Path, page: Path) -> list[Path]:
    """Copies a page with the pictures and other files that it links to, and returns the pages that it links to."""
    text, pages = as_text(page), []
    for link, target in links(page, parse(page)):
        if target.suffix == ".md":
            pages.append(target)
        elif target.suffix in PICTURES:
            shutil.copyfile(TOP / target, place(book, target))
        else:
            # A browser shows a .txt file instead of downloading it, and takes the encoding from the byte order mark.
            place(book, f"{target}.txt").write_text(as_text(target), "utf-8-sig")
            text = text.replace(f"]({link})", f"]({urlsplit(link).path.rstrip('/')}.txt)")
    place(book, page).write_text(text, "utf-8")
    return pages


def copy_pages(book: Path) -> set[Path]:
    """Copies all pages that can be reached from the README and the index, and returns them."""
    copied: set[Path] = set()
    pending = {README, INDEX}
    while pending:
        copied |= pending
        pending = {linked for page in pending for linked in copy_page(book, page)} - copied
    return copied


def navigation(pages: set[Path]) -> Iterator[str]:
    """Yields the lines of SUMMARY.md: a part for each section of the index, and a group for each row of a table."""
    yield f"# Summary\n\n[{title(README)}]({README})\n[{title(INDEX)}]({INDEX})"
    unlisted, tokens = pages - {README, INDEX}, parse(INDEX)
    in_section, group = False, ""
    for outer, opening, text in zip(tokens, tokens[1:], tokens[2:], strict=False):
        if opening.type == "heading_open" and opening.tag == "h2":
            in_section = True
            yield f"\n# {text.content}\n"
        elif outer.type == "tr_open" and opening.type == "td_open" and not any(links(INDEX, [text])):
            group = text.content
            yield f"- [{group[:1].upper()}{group[1:]}]()"
        elif text.type == "tr_close":
            group = ""
        for _, page in links(INDEX, [text]):
            if in_section and page in unlisted:
                unlisted.remove(page)
                yield f"{'  ' if group else ''}- [{title(page)}]({page})"
    yield "\n# More\n"
    yield from (f"- [{title(page)}]({page})" for page in sorted(unlisted))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="the book's source folder")
    book = parser.parse_args().folder
    summary = "\n".join(navigation(copy_pages(book)))
    (book / "SUMMARY.md").write_text(f"{summary}\n", "utf-8")


if __name__ == "__main__":
    main()

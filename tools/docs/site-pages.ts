/**
 * Prepares the pages of the documentation site. They are the Markdown in docs/, plus a page for each file or folder
 * outside it that one of them links to, so the site needs no repository URL. The README is the front page, and
 * docs/README.md defines the sidebar, apart from its section on internals.
 */
import { existsSync, globSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { basename, dirname, join, relative } from 'node:path'
import { LINK } from '#tools/check/links.ts'

const FRONT_PAGE = 'README.md'
const INDEX = 'docs/README.md'
/** Its pages are reached from the index, from other pages and by search. */
const NOT_IN_SIDEBAR = 'Internals'
const IMAGE = /\.(png|svg)$/

export interface Section {
  readonly text: string
  /** Each entry's `file` is a path from the repository's root. */
  readonly entries: readonly { readonly text: string; readonly file: string }[]
}

/** Returns the sections of the index that the sidebar shows. */
export function sidebarSections(): readonly Section[] {
  return readSections().filter(({ text }) => text !== NOT_IN_SIDEBAR)
}

/** Reads the index page: a section for each `## Heading`, and an entry for each list item that starts with a link. */
function readSections(): readonly Section[] {
  const [, ...sections] = readFileSync(INDEX, 'utf8').split(/^## /m)
  return sections.map((section) => ({
    text: section.slice(0, section.indexOf('\n')),
    entries: [...section.matchAll(/^\* \[(.+?)\]\(([^)#]+)\)/gm)].map(([, text = '', path = '']) => ({
      text,
      file: join(dirname(INDEX), path),
    })),
  }))
}

/** Reports the pages that the index lacks, for `npm run check`. Decision records have an index of their own. */
export function unlistedPages(): readonly string[] {
  const listed = readSections().flatMap(({ entries }) => entries.map(({ file }) => file))
  return globSync('docs/**/*.md')
    .filter((file) => file !== INDEX && !listed.includes(file) && !/decisions\/\d/.test(file))
    .map((file) => `${file} is not listed in ${INDEX}`)
}

/** Returns the contents of every page and image, by its path in the site. */
export function collectPages(): ReadonlyMap<string, string | Uint8Array> {
  const pages = new Map<string, string | Uint8Array>()
  // Iterating over a set also visits the files that are added meanwhile.
  const files = new Set([FRONT_PAGE, ...globSync('docs/**/*.md')])
  for (const file of files) {
    const path = sitePath(file)
    if (!file.endsWith('.md')) {
      pages.set(path, IMAGE.test(file) ? readFileSync(file) : sourcePage(file))
      continue
    }
    const relink = (link: string, to: string, anchor: string | undefined): string => {
      if (to === '') return link
      const linked = join(dirname(file), to).replace(/\/$/, '')
      const target = existsSync(join(linked, 'README.md')) ? join(linked, 'README.md') : linked
      files.add(target)
      return `](./${relative(dirname(path), sitePath(target))}${anchor === undefined ? '' : `#${anchor}`})`
    }
    pages.set(path, readFileSync(file, 'utf8').replaceAll(LINK, relink))
  }
  return pages
}

/** Maps a path from the repository's root to that of its page or image in the site. */
export function sitePath(file: string): string {
  if (file === FRONT_PAGE) return 'index.md'
  if (file === INDEX) return 'contents.md'
  // The generator skips names that start with a dot.
  const path = file.startsWith('docs/') ? relative('docs', file) : `source/${file}`.replaceAll('/.', '/_')
  if (basename(path) === 'README.md') return join(dirname(path), 'index.md')
  return path.endsWith('.md') || IMAGE.test(path) ? path : `${path}.md`
}

/** Shows a file, or the names in a folder. It is not highlighted, which would double the build time, nor searched. */
function sourcePage(file: string): string {
  const text = statSync(file).isDirectory() ? readdirSync(file).join('\n') : readFileSync(file, 'utf8')
  const fence = '`'.repeat(8)
  const code = `${fence}text\n${text.trimEnd()}\n${fence}`
  return `---\nsearch: false\naside: false\nprev: false\nnext: false\n---\n# ${file}\n\n${code}\n`
}

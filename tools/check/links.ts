/**
 * Checks references to the docs: relative links in Markdown, and paths such as `docs/reference/health.md#ready` in any file,
 * which includes error messages and alert rules. Each must name an existing file, and its anchor a heading in that file.
 */
import { existsSync, globSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'

/** A relative Markdown link, with its path and anchor. */
export const LINK = /\]\((?![a-z]+:)([^)#\s]*)(?:#([^)\s]*))?\)/g
/** A page or an image by its path from the root, or a decision record by its number alone. */
const DOCS_PATH = /(?<![\w-])(docs\/[\w/-]+\.(?:md|png|svg)|docs\/decisions\/\d{4})(?:#([\w-]+))?/g

const FILES = [
  '*.md',
  'Containerfile',
  '{.ci,.github,bin,deploy,findings,proto}/**/*',
  '{clients,docs,examples,sim,src,test,tools,vendor,web}/**/*.{md,ts,js,html,txt,yaml,yml}',
  'crates/*/src/**/*.rs',
]

/** Returns a message for each broken reference in the files below `root`. */
export function brokenLinks(root = '.'): readonly string[] {
  return globSync(FILES, { cwd: root, withFileTypes: true, exclude: ({ name }) => name === 'node_modules' })
    .filter((entry) => entry.isFile())
    .flatMap((entry) => {
      const file = join(entry.parentPath, entry.name)
      const text = readFileSync(file, 'utf8')
      const links = file.endsWith('.md') ? [...text.matchAll(LINK)] : []
      return [
        ...links.map(([, path = '', anchor]) => ({
          target: path === '' ? file : join(dirname(file), path),
          anchor,
        })),
        ...[...text.matchAll(DOCS_PATH)].map(([, path = '', anchor]) => ({
          target: join(root, path),
          anchor,
        })),
      ].flatMap(({ target, anchor }) => {
        if (!exists(target)) return `${file} refers to ${target}, which does not exist`
        if (anchor === undefined || anchorsOf(readFileSync(target, 'utf8')).includes(anchor)) return []
        return `${file} refers to ${target}#${anchor}, but there is no such heading`
      })
    })
}

function exists(target: string): boolean {
  return /decisions\/\d{4}$/.test(target) ? globSync(`${target}-*.md`).length > 0 : existsSync(target)
}

function anchorsOf(page: string): readonly string[] {
  const headings = page.replaceAll(/^```[^]*?^```/gm, '').matchAll(/^#+ (.*)$/gm)
  return [...headings].map(([, heading = '']) => anchorOf(heading))
}

/** Derives a heading's anchor as GitHub does: lower case, without punctuation, and with dashes for spaces. */
export function anchorOf(heading: string): string {
  return heading
    .toLowerCase()
    .replaceAll(/\]\([^)]*\)/g, '')
    .replaceAll(/[^\p{L}\p{N} _-]/gu, '')
    .replaceAll(' ', '-')
}

if (import.meta.main) {
  const problems = brokenLinks()
  for (const problem of problems) console.error(problem)
  process.exitCode = problems.length === 0 ? 0 : 1
}

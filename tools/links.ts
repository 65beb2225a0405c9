/**
 * Checks the links between Markdown pages: each must point to an existing file, and its anchor to a heading
 * in that file.
 */
import { existsSync, globSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'

const LINK = /\]\((?![a-z]+:)([^)#\s]*)(?:#([^)\s]*))?\)/g

/** Returns a message for each broken relative link in `pages`. */
export function brokenLinks(
  pages: readonly string[] = globSync(['*.md', 'clients/README.md', 'docs/**/*.md', 'src/**/README.md']),
): readonly string[] {
  return pages.flatMap((page) =>
    [...readFileSync(page, 'utf8').matchAll(LINK)].flatMap(([, path = '', anchor]) => {
      const target = path === '' ? page : join(dirname(page), path)
      if (!existsSync(target)) return `${page} links to ${path}, which does not exist`
      if (anchor === undefined || anchorsOf(readFileSync(target, 'utf8')).includes(anchor)) return []
      return `${page} links to ${path}#${anchor}, but there is no such heading`
    }),
  )
}

/**
 * Lists a page's heading anchors as GitHub derives them: lower case, without punctuation, and with dashes for
 * spaces.
 */
export function anchorsOf(page: string): readonly string[] {
  return [...page.replaceAll(/^```[^]*?^```/gm, '').matchAll(/^#+ (.*)$/gm)].map(([, heading = '']) =>
    heading
      .toLowerCase()
      .replaceAll(/\]\([^)]*\)/g, '')
      .replaceAll(/[^\p{L}\p{N} _-]/gu, '')
      .replaceAll(' ', '-'),
  )
}

/** Links between the pages of the project: each must lead to a file that exists and, after a #, to one of its headings. */
import { existsSync, globSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'

const LINK = /\]\((?![a-z]+:)([^)#\s]*)(?:#([^)\s]*))?\)/g

export function brokenLinks(
  pages: readonly string[] = globSync(['*.md', 'clients/README.md', 'docs/**/*.md', 'src/**/README.md']),
): readonly string[] {
  return pages.flatMap((page) =>
    [...readFileSync(page, 'utf8').matchAll(LINK)].flatMap(([, path = '', anchor]) => {
      const target = path === '' ? page : join(dirname(page), path)
      if (!existsSync(target)) return `${page} links to ${path}, which does not exist`
      if (anchor === undefined || anchorsOf(readFileSync(target, 'utf8')).includes(anchor)) return []
      return `${page} links to ${path}#${anchor}, and no heading there has this name`
    }),
  )
}

/** As GitHub makes them: lower case, without punctuation, with a dash for each space. */
export function anchorsOf(page: string): readonly string[] {
  return [...page.replaceAll(/^```[^]*?^```/gm, '').matchAll(/^#+ (.*)$/gm)].map(([, heading = '']) =>
    heading
      .toLowerCase()
      .replaceAll(/\]\([^)]*\)/g, '')
      .replaceAll(/[^\p{L}\p{N} _-]/gu, '')
      .replaceAll(' ', '-'),
  )
}

/** Names the pages that `node tools/docs.ts` writes. Unlike the generator, this file loads none of the product. */

/** The pages that are generated as a whole. */
const GENERATED_PAGES = [
  'docs/reference/cli.md',
  'docs/reference/errors.md',
  'docs/reference/forwarded-methods.md',
  'docs/reference/limits.md',
  'docs/reference/methods.md',
  'docs/reference/metrics.md',
  'docs/reference/retry-reasons.md',
  'docs/reference/runbooks.md',
] as const

/** The heading of the generated section, for each hand-written page that has one. */
const GENERATED_SECTIONS = {
  'docs/reference/cluster-file.md': 'Keys',
  'docs/reference/ports.md': 'Listeners',
} as const

export type GeneratedPage = (typeof GENERATED_PAGES)[number] | keyof typeof GENERATED_SECTIONS

/**
 * Replaces the generated part of a page, which may be all of it, one section, or nothing.
 * @throws if the page lacks the heading of its generated section
 */
export function replaceGenerated(file: string, page: string, text: string): string {
  if (GENERATED_PAGES.some((generated) => generated === file)) return text
  const heading = (GENERATED_SECTIONS as Readonly<Record<string, string>>)[file]
  if (heading === undefined) return page
  const section = new RegExp(`(?<=\\n## ${heading}\\n)[^]*?(?=\\n## |$)`)
  if (!section.test(page)) throw new Error(`${file} has no section "${heading}"`)
  return page.replace(section, () => `\n${text}\n`)
}

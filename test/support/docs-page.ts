/** Reads the commands, files and expected output that a page of the docs prints, so that a test can follow it. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'

/** A `sh` block, with the `text` block that follows it, if any. */
export interface Step {
  readonly command: string
  readonly output: string | undefined
}

export class DocsPage {
  readonly text: string
  readonly #blocks: readonly { readonly language: string; readonly code: string }[]

  /**
   * @param path from docs/
   * @param heading limits the page to the section with this second-level heading
   */
  constructor(path: string, heading?: string) {
    const page = readFileSync(new URL(`../../docs/${path}`, import.meta.url), 'utf8')
    const section = page.split(/^## /m).find((text) => text.startsWith(`${heading}\n`))
    this.text = heading === undefined ? page : (section ?? assert.fail(`${path} has no "${heading}"`))
    // A block inside a list is indented.
    this.#blocks = [...this.text.matchAll(/^( *)```(\w*)\n(.*?)^\1```$/gms)].map(
      ([, indent, language = '', code = '']) => ({
        language,
        code: code.replaceAll(new RegExp(`^${indent}`, 'gm'), ''),
      }),
    )
  }

  /** Returns the contents of the fenced blocks in one language, in order. */
  blocksOf(language: string): string[] {
    return this.#blocks.flatMap((block) => (block.language === language ? block.code : []))
  }

  get steps(): Step[] {
    return this.#blocks.flatMap(({ language, code }, i) => {
      const next = this.#blocks[i + 1]
      const output = next?.language === 'text' ? next.code : undefined
      return language === 'sh' ? { command: code.trim(), output } : []
    })
  }
}

/**
 * Asserts that `actual` contains the lines that a page prints, in order. `…` stands for any text, spacing is ignored, and
 * other lines may come between them, as warnings do on a busy machine.
 */
export function assertPrinted(actual: string, { command, output = '' }: Step): void {
  const squeeze = (text: string): string => text.replaceAll(/\s+/g, ' ').trim()
  const text = squeeze(actual)
  let from = 0
  for (const part of output.split(/[…\n]/).map(squeeze)) {
    const at = text.indexOf(part, from)
    assert.ok(at >= 0, `${command}\ndid not print "${part}":\n${actual}`)
    from = at + part.length
  }
}

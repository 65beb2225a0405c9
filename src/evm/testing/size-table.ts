/**
 * Programs that fail for an operand that is too large, each with geth 1.17.8's words for it.
 * `UPDATE=1 node --test test/e2e/geth/calls.e2e.test.ts` writes them anew.
 */
import { readFileSync, writeFileSync } from 'node:fs'

export interface SizeCase {
  /** For `code` in bytecode.ts. */
  readonly program: string
  readonly words: string
}

const FILE = new URL('../error-text/testdata/sizes.txt', import.meta.url)

export function readSizeTable(): SizeCase[] {
  const lines = readFileSync(FILE, 'utf8').trimEnd().split('\n')
  return lines.map((line) => {
    const [program = '', words = ''] = line.split('|').map((part) => part.trim())
    return { program, words }
  })
}

export function writeSizeTable(cases: readonly SizeCase[]): void {
  const width = Math.max(...cases.map(({ program }) => program.length))
  writeFileSync(FILE, cases.map(({ program, words }) => `${program.padEnd(width)} | ${words}\n`).join(''))
}

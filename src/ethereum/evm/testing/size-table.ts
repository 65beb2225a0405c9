/**
 * Reads and writes the test table of programs that fail on an oversized operand, each with the error message
 * of geth 1.17.11. `UPDATE=1 node --test test/e2e/geth/calls.e2e.test.ts` regenerates it.
 */
import { readFileSync, writeFileSync } from 'node:fs'

export interface SizeCase {
  /** Assembly for `code` in bytecode.ts. */
  readonly program: string
  /** geth's error message. */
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

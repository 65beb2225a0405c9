/**
 * Data-driven tests for state machines, with scripts in testdata/*.txt. A title after `==` starts a new
 * machine, each input is one line, and its expected effects follow `----`, indented. `UPDATE=1` records the
 * current behaviour.
 */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { DecidedHead } from '#ethereum/chain/block/decided-head.ts'

/** Applies one input line to a machine, and returns its effects as text. */
export type ScriptStep = (line: string) => readonly string[]

/** Runs the script `testdata/NAME.txt`, and asserts that the effects equal the recorded ones. */
export function replay(name: string, start: () => ScriptStep): void {
  const file = join(import.meta.dirname, '..', 'testdata', `${name}.txt`)
  const before = readFileSync(file, 'utf8')

  let step = start()
  let input = ''
  const out: string[] = []
  for (const line of before.split('\n')) {
    if (line.startsWith('  ')) continue // previously recorded output
    if (line.startsWith('==')) step = start()
    out.push(line)
    if (line === '----') {
      const effects = step(input)
      out.push(...(effects.length > 0 ? effects : ['nothing']).map((effect) => `  ${effect}`))
    }
    input = line
  }

  const after = out.join('\n')
  if (process.env['UPDATE'] === '1') writeFileSync(file, after)
  else assert.equal(after, before)
}

/** Parses the number after `name=` in a line. */
export function numberIn(line: string, name: string): number {
  return Number(new RegExp(`\\b${name}=([\\d.]+)`).exec(line)?.[1])
}

/** Builds a block reference. Blocks with the same number on different branches have different hashes. */
export function block(number: number, branch = 0): BlockRef {
  return { number, hash: `0x${(number * 16 + branch).toString(16).padStart(64, '0')}` as BlockHash }
}

/** Parses `POSITION:NUMBER:FINALIZED`, with an optional letter for another branch: `9:5:1b`. */
export function headIn(text: string): DecidedHead {
  const [position = 0, number = 0, finalized = 0] = text.split(':').map((part) => Number.parseInt(part, 10))
  const branch = /[a-f]$/.exec(text)
  const head = block(number, branch === null ? 0 : Number.parseInt(branch[0], 16))
  return { position, head, safe: block(finalized), finalized: block(finalized) }
}

/** Formats a head as `headIn` parses it. */
export function printHead({ position, head, finalized }: DecidedHead): string {
  const branch = Number(BigInt(head.hash) % 16n)
  return `${position}:${head.number}:${finalized.number}${branch === 0 ? '' : branch.toString(16)}`
}

/**
 * Tests our Raft implementation with the data-driven files of etcd-io/raft. A file's first command determines
 * its kind.
 */
import { readdirSync } from 'node:fs'
import { messageOf } from '#base/lib/fault.ts'
import type { Verdict } from '#test/conformance/runner/run.ts'
import { createChangePlayer, playQuorum, TRANSITIONS } from './arithmetic.ts'
import { type Case, readCases } from './cases.ts'
import { Script } from './script.ts'

/** Matches the log lines of etcd's implementation, which are not compared. */
const LOG_LINE = /^(ok$|$|(DEBUG|INFO|WARN|ERROR) |raft: cannot step)/

export function raftFiles(dir: string): string[] {
  return readdirSync(dir, { recursive: true, encoding: 'utf8' })
    .filter((file) => file.endsWith('.txt'))
    .sort()
}

export function judgeRaftFile(text: string): Verdict {
  const cases = readCases(text)
  const verb = cases[0]?.verb
  if (verb === undefined) return { kind: 'skipped', reason: 'it has no command' }
  if (verb === 'committed' || verb === 'vote') return judge(cases, playQuorum)
  if (verb in TRANSITIONS) return judge(cases, createChangePlayer())
  const script = new Script()
  return judge(
    cases.map((one) => ({ ...one, expected: significantLines(one.expected) })),
    (one) => significantLines(script.play(one)),
  )
}

function significantLines(lines: readonly string[]): string[] {
  return lines
    .flatMap((line) => line.split('\n'))
    .map((line) => line.trim())
    .filter((line) => !LOG_LINE.test(line))
}

function judge(cases: readonly Case[], play: (one: Case) => readonly string[]): Verdict {
  for (const one of cases) {
    try {
      const lines = play(one)
      const at = [...lines, undefined].findIndex((line, i) => line !== one.expected[i])
      if (at >= 0) throw new Error(`expected "${one.expected[at] ?? ''}", got "${lines[at] ?? ''}"`)
    } catch (error) {
      return { kind: 'failed', reason: `line ${one.line}, ${one.verb}: ${messageOf(error)}` }
    }
  }
  return { kind: 'passed' }
}

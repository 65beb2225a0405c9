/**
 * Validates our linearizability checker against Jepsen histories of a register (log lines) and of a key-value
 * store (EDN maps).
 */
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { messageOf } from '#base/lib/fault.ts'
import { checkHistory, type Operation } from '#sim/control/linearizability.ts'
import type { Verdict } from './run.ts'

type Line = Record<'process' | 'type' | 'f' | 'key' | 'value', string>

/**
 * Represents all values that are not a prefix of any read result. Otherwise n concurrent appends would yield
 * n! values to try.
 */
const UNSEEN = '\0'

export function* judgeHistories(dir: string): Generator<[file: string, Verdict]> {
  const verdicts = JSON.parse(readFileSync(join(dir, 'verdicts.json'), 'utf8')) as Record<string, boolean>
  for (const [file, isLinearizable] of Object.entries(verdicts))
    yield [file, judge(join(dir, file), isLinearizable ? 'linearizable' : 'violated')]
}

function judge(path: string, expected: string): Verdict {
  if (!existsSync(path)) return { kind: 'skipped', reason: 'the file is missing' }
  try {
    const { kind } = checkHistory(readHistory(readFileSync(path, 'utf8')))
    return kind === expected
      ? { kind: 'passed' }
      : { kind: 'failed', reason: `${kind}, but ${expected} is expected` }
  } catch (error) {
    return { kind: 'failed', reason: messageOf(error) }
  }
}

/** Parses a history. Line numbers serve as timestamps. */
function readHistory(text: string): Operation[] {
  const calls: { call: Line; calledAt: number; answer?: Line; returnedAt?: number }[] = []
  const open = new Map<string, (typeof calls)[number]>()
  for (const [at, written] of text.split('\n').entries()) {
    if (written.trim() === '' || written.includes(':nemesis')) continue
    const line = readLine(written)
    if (line.type === 'invoke') {
      const call = { call: line, calledAt: at }
      calls.push(call)
      open.set(line.process, call)
    } else if (line.type !== 'info' && line.value !== ':timed-out')
      Object.assign(open.get(line.process) ?? {}, { answer: line, returnedAt: at })
  }
  const byKey = Map.groupBy(calls, ({ call }) => call.key)
  return calls.flatMap(({ call, calledAt, answer, returnedAt }) => {
    const isEverSeen = (begun: string): boolean =>
      (byKey.get(call.key) ?? []).some(
        (other) => other.call.f === 'cas' || other.answer?.value.startsWith(begun),
      )
    const effect = effectOf(call, answer, isEverSeen)
    return effect === undefined ? [] : [{ key: call.key, calledAt, returnedAt, ...effect }]
  })
}

function readLine(text: string): Line {
  const logged = / - (\d+)\s+:(\w+)\s+:(\w+)\s+(.*\S)/.exec(text)
  const field = (name: string): string => {
    const [, quoted, bare] = new RegExp(`:${name} (?:"((?:[^"\\\\]|\\\\.)*)"|:?([^,}]+))`).exec(text) ?? []
    if ((quoted ?? bare) === undefined) throw new Error(`unknown history line format: ${text}`)
    return quoted ?? valueOf(bare)
  }
  if (logged === null)
    return {
      process: field('process'),
      type: field('type'),
      f: field('f'),
      key: field('key'),
      value: field('value'),
    }
  const [, process = '', type = '', f = '', value] = logged
  return { process, type, f, key: '', value: valueOf(value) }
}

const valueOf = (word = ''): string => (word === 'nil' ? '' : word)

/** Returns an operation's effect, or undefined if it neither observes nor changes anything. */
function effectOf(
  { f, value }: Line,
  answer: Line | undefined,
  isEverSeen: (begun: string) => boolean,
): Pick<Operation, 'needs' | 'makes'> | undefined {
  const hasFailed = answer?.type === 'fail'
  switch (f) {
    case 'read':
    case 'get':
      return answer === undefined || hasFailed ? undefined : { needs: (state) => state === answer.value }
    case 'write':
    case 'put':
      return hasFailed ? undefined : { makes: () => value }
    case 'append':
      return hasFailed
        ? undefined
        : { makes: (state) => (state !== UNSEEN && isEverSeen(state + value) ? state + value : UNSEEN) }
    case 'cas': {
      const [from, to = ''] = value.slice(1, -1).split(/\s+/).map(valueOf)
      return hasFailed
        ? { needs: (state) => state !== from }
        : { needs: (state) => state === from, makes: () => to }
    }
    default:
      throw new Error(`the operation ${f} is unknown`)
  }
}

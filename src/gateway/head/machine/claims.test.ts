import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import {
  RETAINED_CLAIMS_MAX,
  type ClaimsEffect,
  type ClaimsInput,
  createClaims,
  isTrusted,
  type Role,
  stepClaims,
} from './claims.ts'
import { headIn, numberIn, printHead, replay, type ScriptStep } from './testing/script-test.ts'

test('stepClaims matches the scripts in testdata/claims.txt', () => replay('claims', start))

function roleOf(group: string): Role {
  return group.startsWith('m') ? 'master' : 'replica'
}

function claim(group: string, head: string, nowMs: number): ClaimsInput {
  return { kind: 'claim', group, role: roleOf(group), head: headIn(head), nowMs }
}

function start(): ScriptStep {
  const view = createClaims()
  const count = (voters: readonly string[], from: number, nowMs: number): readonly string[] =>
    stepClaims(view, { kind: 'count', voters: new Set(voters), from, nowMs }).map(print)
  return (line) => {
    const words = line.split(' ')
    const [group = '', verb, head = ''] = words
    const nowMs = numberIn(line, 'at')
    if (verb === 'reports') return stepClaims(view, claim(group, head, nowMs)).map(print)
    if (verb === 'leaves') return stepClaims(view, { kind: 'left', group }).map(print)
    if (group === 'count')
      return count(
        words.slice(1).filter((word) => !word.includes('=')),
        numberIn(line, 'from') || 0,
        nowMs,
      )
    // "both N …": a and b report the same head at each of these positions.
    return words.slice(1).flatMap((position) => {
      for (const one of ['a', 'b']) stepClaims(view, claim(one, `${position}:${position}:0`, 0))
      return count(['a', 'b'], Number(position), 0)
    })
  }
}

function print(effect: ClaimsEffect): string {
  switch (effect.kind) {
    case 'decided':
      return `decided ${printHead(effect.head)}, reported since ${effect.sinceMs}`
    case 'undecided':
      return `position ${effect.position} is ${effect.disputed ? 'disputed' : 'open'}, reported since ${effect.sinceMs}`
    case 'distrust':
      return `distrust ${effect.group} for position ${effect.position}`
    case 'trust':
      return `trust ${effect.group}`
  }
}

test('with a wrong minority, every order of reports decides the right head and distrusts only that minority', async () => {
  const groups = ['a', 'b', 'c', 'd', 'e']
  await fc.assert(
    fc.property(
      fc.subarray(groups, { maxLength: 2 }),
      fc.shuffledSubarray(groups, { minLength: 5 }),
      fc.integer({ min: 1, max: 12 }),
      (wrong, order, positions) => {
        const view = createClaims()
        for (let position = 1; position <= positions; position++)
          for (const group of order) {
            const head = `${position}:${position}:0${wrong.includes(group) ? 'b' : ''}`
            stepClaims(view, claim(group, head, position))
            const count = { kind: 'count', voters: new Set(groups), from: position, nowMs: position } as const
            for (const effect of stepClaims(view, count))
              if (effect.kind === 'decided') assert.equal(printHead(effect.head), `${position}:${position}:0`)
          }
        for (const group of groups) assert.equal(isTrusted(view, group), !wrong.includes(group))
      },
    ),
  )
})

test('a member that races ahead with its own positions uses bounded memory and displaces no other claims', () => {
  const view = createClaims()
  stepClaims(view, claim('a', '5:5:0', 0))
  for (let i = 0; i < 3 * RETAINED_CLAIMS_MAX; i++)
    stepClaims(view, claim('b', `${1_000 + i}:${1_000 + i}:0`, 0))
  assert.equal(view.groups.get('b')?.claims.size, RETAINED_CLAIMS_MAX)
  stepClaims(view, claim('c', '5:5:0', 0))
  const effects = stepClaims(view, { kind: 'count', voters: new Set(['a', 'b', 'c']), from: 0, nowMs: 0 })
  assert.ok(effects.some((effect) => effect.kind === 'decided' && effect.position === 5))
})

import assert from 'node:assert/strict'
import test from 'node:test'
import type { MemberRole, MemberState } from '#dashboard/contract.ts'
import { createDiary, type Diary } from './diary.ts'

const texts = (diary: Diary): readonly string[] => diary.events().map(({ text }) => text)

/** `at head 0, gone 2000`: what a member does, and when; it is looked at every 100 ms. */
function live(diary: Diary, id: string, role: MemberRole, plan: string, untilMs = 60_000): void {
  const steps = plan.split(', ').map((step) => {
    const [, state, ms] = /^(.*) (\d+)$/.exec(step) ?? []
    return { state: state as MemberState, ms: Number(ms) }
  })
  for (let at = 0; at <= untilMs; at += 100) {
    const { state } = steps.findLast(({ ms }) => ms <= at) ?? { state: 'starting' }
    diary.see({ id, role, state }, at)
  }
}

test('a member that is away for a while is told of twice, and its time away is kept', () => {
  const diary = createDiary()
  live(diary, 'r2', 'replica', 'at head 0, gone 2000, catching up 5000, at head 5500')
  assert.deepEqual(texts(diary), ['r2 is back after 3.5 s.', 'r2 is gone.'])
  const { since, away } = diary.see({ id: 'r2', role: 'replica', state: 'at head' }, 60_100)
  assert.equal(since, 5_500)
  assert.deepEqual(away, [
    { state: 'gone', from: 2_000, to: 5_000 },
    { state: 'catching up', from: 5_000, to: 5_500 },
  ])
})

test('a state that passes within a second is kept, and not told', () => {
  const diary = createDiary()
  live(diary, 'gateway', 'gateway', 'at head 0, gone 2000, at head 2900')
  assert.deepEqual(texts(diary), [])
  assert.equal(diary.see({ id: 'gateway', role: 'gateway', state: 'at head' }, 60_100).away.length, 1)
})

test('the client and the gateway are named by what they are, with the gravity that they have', () => {
  const diary = createDiary()
  live(diary, 'client', 'client', 'at head 0, standing still 2000, at head 14000')
  live(diary, 'gateway', 'gateway', 'at head 0, gone 2000')
  assert.deepEqual(
    diary.events().map(({ level, text }) => `${level}: ${text}`),
    ['bad: The gateway is gone.', 'good: The chain goes on after 12 s.', 'bad: The chain stands still.'],
  )
})

test('a page that opens late knows since when a member is well, and forgets it with the first trouble', () => {
  const diary = createDiary()
  const see = (state: MemberState, at: number) =>
    diary.see({ id: 'r1', role: 'replica', state, knownSince: 1_000 }, at).since
  assert.deepEqual(
    [see('at head', 9_000), see('gone', 10_000), see('at head', 12_000)],
    [1_000, 10_000, 12_000],
  )
})

test('a member that is away when the page begins is no news', () => {
  const diary = createDiary()
  diary.see({ id: 'r1', role: 'replica', state: 'gone', began: 500 }, 9_000)
  assert.deepEqual(texts(diary), [])
  assert.equal(diary.see({ id: 'r1', role: 'replica', state: 'gone' }, 9_100).since, 500)
})

test('of two members with one name, the one that is gone is told of once', () => {
  const diary = createDiary()
  for (let at = 0; at < 9_000; at += 100) {
    const state = at < 2_000 ? 'at head' : 'gone'
    diary.see({ id: 'r1', address: 'a:1', role: 'replica', state, began: Math.min(at, 2_000) }, at)
    diary.see({ id: 'r1', address: 'b:1', role: 'replica', state: 'at head' }, at)
  }
  assert.deepEqual(texts(diary), ['r1 is gone.'])
})

test('a member that comes back at another address is back, and keeps its time away', () => {
  const diary = createDiary()
  const see = (address: string, state: MemberState, at: number) =>
    diary.see({ id: 'r1', role: 'replica', address, state }, at)
  see('old', 'at head', 0)
  for (const at of [1_000, 3_000]) see('old', 'gone', at)
  assert.deepEqual(see('new', 'at head', 5_000).away, [{ state: 'gone', from: 1_000, to: 5_000 }])
  see('old', 'gone', 6_000)
  assert.deepEqual(texts(diary), ['r1 is back after 4.0 s.', 'r1 is gone.'])
})

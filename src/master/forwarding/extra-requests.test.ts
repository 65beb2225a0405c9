import assert from 'node:assert/strict'
import test from 'node:test'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { EXTRA_REQUESTS, type ExtraKind, ExtraRequests } from './extra-requests.ts'

const SECONDS = 10
const CALLS_PER_SECOND = 1_000

test('the shares of the extra requests add up to no more than P12 allows', () => {
  const shares = Object.values(EXTRA_REQUESTS).reduce((sum, { share }) => sum + share, 0)
  assert.ok(Math.round(100 * shares) <= 15)
})

for (const [kind, { share, perSecond, burst }] of Object.entries(EXTRA_REQUESTS))
  test(`a flood of the kind ${kind} gets its burst, its rate and its share of the calls`, async () => {
    const clock = createVirtualClock()
    const extras = new ExtraRequests(clock)
    let sent = 0
    for (let i = 0; i < SECONDS * CALLS_PER_SECOND; i++) {
      extras.countOwnCall()
      void extras.admit(kind as ExtraKind).then((isAdmitted) => isAdmitted && sent++)
      await clock.advance(1_000 / CALLS_PER_SECOND)
    }

    const budget = burst + SECONDS * (perSecond + share * CALLS_PER_SECOND)
    assert.ok(sent <= budget && sent > 0.8 * budget, `${sent} of ${budget}`)
  })

test("a flood of one caller delays another's request by one turn, and takes no token once it is cancelled", async () => {
  const { burst, perSecond } = EXTRA_REQUESTS.check
  const clock = createVirtualClock()
  const extras = new ExtraRequests(clock)
  const flood = new AbortController()
  for (let i = 0; i < 2 * burst; i++) void extras.admit('check', { callerKey: 1, signal: flood.signal })

  let admitted = 0
  void extras.admit('check', { callerKey: 2 }).then(() => admitted++)
  await clock.advance(3_000 / perSecond + 1)
  assert.equal(admitted, 1)

  flood.abort()
  void extras.admit('check', { callerKey: 1 }).then(() => admitted++)
  await clock.advance(2_000 / perSecond + 1)
  assert.equal(admitted, 2)
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { Turn, type TurnReader } from './turn.ts'

/** Creates a turn that has just served a read, and readers that log when they serve and when they write. */
async function rig() {
  const clock = { nowMs: 0 }
  const turn = new Turn(() => clock.nowMs)
  const log: string[] = []
  const reader = (name: string, serveMs = 0): TurnReader => ({
    isSlow: false,
    serveRead() {
      clock.nowMs += serveMs
      log.push(`serve ${name}`)
      turn.flushSoon({ flush: () => log.push(`write ${name}`) })
    },
  })
  const request = (name: string, handleMs = 0, frameMs = 0): TurnReader => ({
    isSlow: false,
    serveRead() {
      log.push(`parse ${name}`)
      turn.handleSoon(() => {
        clock.nowMs += handleMs
        log.push(`handle ${name}`)
        turn.respondSoon(() => {
          clock.nowMs += frameMs
          log.push(`frame ${name}`)
          turn.flushSoon({ flush: () => log.push(`write ${name}`) })
        })
      })
    },
  })
  const run = async (...readers: TurnReader[]): Promise<string> => {
    log.length = 0
    for (const one of readers) turn.serveSoon(one)
    await nextTurn()
    return log.join(', ')
  }

  await run(reader('first'))
  log.length = 0
  return { clock, turn, log, reader, request, run }
}

test('Turn serves all reads, and then writes all responses', async () => {
  const { reader, run } = await rig()
  assert.equal(await run(reader('a'), reader('b')), 'serve a, serve b, write a, write b')
})

test('Turn takes all requests through one stage before the next', async () => {
  const { request, run } = await rig()
  assert.equal(
    await run(request('a'), request('b')),
    'parse a, parse b, handle a, handle b, frame a, frame b, write a, write b',
  )
})

test('Turn handles and responds at once outside a turn', async () => {
  const { log, request } = await rig()
  request('a').serveRead()
  assert.deepEqual(log, ['parse a', 'handle a', 'frame a'])
})

test('Turn writes the responses so far between handlers, and remembers whose handler was slow', async () => {
  const { request, run } = await rig()
  const heavy = request('heavy', 5)
  const light = request('light')
  assert.equal(
    await run(heavy, light),
    'parse heavy, parse light, handle heavy, frame heavy, write heavy, handle light, frame light, write light',
  )
  assert.equal(
    await run(heavy, light),
    'parse light, handle light, frame light, write light, parse heavy, handle heavy, frame heavy, write heavy',
  )
})

test('Turn makes no response wait long for large responses, or for readers that serve at once', async () => {
  const { reader, request, run } = await rig()
  const large = request('large', 0, 5)
  assert.match(await run(request('a'), large, request('b')), /frame large, write a, write large, frame b/)
  assert.ok(large.isSlow)
  assert.match(await run(request('a'), reader('b', 5), reader('c')), /write a, serve c/)
})

test('Turn serves a read at once on an idle listener', async () => {
  const { clock, turn, log, reader } = await rig()
  clock.nowMs += 2
  turn.serveSoon(reader('a'))
  assert.deepEqual(log, ['serve a'])
})

test('Turn writes the responses so far after a few milliseconds', async () => {
  const { reader, run } = await rig()
  const order = await run(reader('a'), reader('b', 5), reader('c'))
  assert.equal(order, 'serve a, serve b, write a, write b, serve c, write c')
})

test('Turn makes no response wait for a connection that was slow before', async () => {
  const { reader, run } = await rig()
  const heavy = reader('heavy', 5)
  await run(heavy)
  assert.equal(await run(heavy, reader('light')), 'serve light, write light, serve heavy, write heavy')
})

test('Turn lets at most 64 reads wait', async () => {
  const { turn, log, reader } = await rig()
  for (let i = 0; i < 100; i++) turn.serveSoon(reader(`${i}`))
  assert.equal(log.length, 65)
})

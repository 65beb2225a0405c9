import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import { concatStreams } from '#base/lib/byte-stream.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { writeMasterResponse } from '#cluster/link/codec/master-status.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { openHarness, rpc } from '#gateway/testing/harness.ts'

const OLDEST = 70
const DATA = 'a'.repeat(2 ** 20)
const QUERY = rpc('eth_getLogs', [{ fromBlock: '0x1', toBlock: '0x64' }])

/** Streams a response with `count` logs of 1 MiB each. */
function streamedLogs(start: string, from: string, count: number): ResponseItem {
  const logs = Array.from({ length: count }, (_, i) => [
    `${i > 0 ? ',' : ''}{"from":"${from}","data":"${DATA}"}`,
  ])
  return { kind: 'streamed', stream: concatStreams([[start, '['], ...logs, [']}']]) }
}

/** Sends a body to a gateway whose node and replica have these numbers of logs, and returns its first response. */
async function ask(body: unknown, { older = 1, recent = 1, logsMax = 0 }) {
  await using stage = await openHarness({
    replicas: [{ respond: () => undefined, chainFrom: OLDEST }],
    masters: [() => undefined],
  })
  const [replica = assert.fail()] = stage.replicas
  const [master = assert.fail()] = stage.masters

  const start = writeMasterResponse({ kind: 'result', json: '', bytes: older * DATA.length, logs: older })
  master.forward = async () => ({ batch: false, items: [streamedLogs(start.slice(0, -1), 'node', older)] })

  replica.settings = `logsMax=${logsMax}`
  replica.respond = (request, { head }) => {
    const calls = JSON.parse(fromUtf8(request))
    const item: ResponseItem =
      Number([calls].flat()[0].params[0].fromBlock) < OLDEST
        ? {
            kind: 'forward',
            reason: 'old_block',
            blocks: [],
            otherwise: '{"error":{"code":4444,"message":""}}',
          }
        : streamedLogs('{"jsonrpc":"2.0","id":1,"result":', 'replica', recent)
    return { batch: Array.isArray(calls), items: [item], block: head.head }
  }
  await stage.clock.advance(200)

  return [(await stage.post(body)).json].flat()[0]
}

test('a split log query may be larger than what a gateway buffers, also in a batch', async () => {
  const { result, error } = await ask([QUERY], { older: 41, recent: 41 })
  assert.equal(error, undefined)
  assert.deepEqual(
    result.map(({ from }: { from: string }) => from),
    [...Array(41).fill('node'), ...Array(41).fill('replica')],
  )
})

test('the limit on logs applies to both parts of a streamed result together', async () => {
  assert.equal((await ask(QUERY, { older: 2, recent: 2, logsMax: 4 })).result.length, 4)
  assert.match((await ask(QUERY, { older: 2, recent: 2, logsMax: 3 })).error.message, /more than 3 results/)
})

import assert from 'node:assert/strict'
import test from 'node:test'
import type { RpcError } from './errors.ts'
import * as errors from './size-errors.ts'

/**
 * What makes each program split a log query: the patterns of its source that are near one of Drover's messages.
 * Each program has more, for other providers.
 */
const SPLITS = {
  // eRPC 2f9ecef, architecture/evm/error_normalizer.go. It splits trace_filter on the same phrases.
  erpc: /Try with this block range|range too large|(max|maximum) block range|returned more than|response too large/,
  // @ponder/utils 0.3.0, src/getLogsRetryHelper.ts
  ponder:
    /Try with this block range \[0x[0-9a-fA-F]+,\s*0x[0-9a-fA-F]+\]|limited to [\d,.]+ block|query exceeds max block range [\d,.]+/,
  // @subsquid/evm-processor 1.27.3, ds-rpc/rpc.js. It has no pattern for a limit on the range.
  subsquid: /query returned more than|response is too big/i,
  // graph-node 00855e4, chain/ethereum/src/ethereum_adapter.rs
  graphNode: /Try with this block range|block range too large/,
  // Envio HyperIndex 3, the error classification of its RPC source
  envio:
    /query returned more than \d+ results|response too large|limited to \d+ block|query exceeds max block range \d+/,
}
const ALL = Object.keys(SPLITS)

/** What makes each library send the same request again. */
const RETRIES: Readonly<Record<string, (error: RpcError) => boolean>> = {
  // viem 2.57.20, utils/buildRequest.ts
  viem: ({ code }) => [-1, 429, -32005, -32007, -32603].includes(code),
  // alloy-json-rpc 2.4.1, response/error.rs
  alloy: ({ code, message }) =>
    [429, 1008, -32005, -32055].includes(code) ||
    /rate (limit|exceeded)|too many requests|credits limited|request limit/.test(message),
  // @subsquid/rpc-client 4.14.0, client.js
  subsquid: ({ message }) => /rate limit|execution timeout|request.*timed out/i.test(message),
}

const RANGE = { from: 16, to: 31 }
/** Each error, and the programs that recognise it. Two are geth's and reth's own, which not all programs know. */
const CASES = {
  tooManyLogs: [errors.tooManyLogs(10_000, RANGE), ALL],
  logsTooLarge: [errors.logsTooLarge(RANGE), ALL],
  tooManyBlocks: [errors.tooManyBlocks(16, 16), ['erpc', 'ponder', 'graphNode', 'envio']],
  overRangeLimit: [errors.overRangeLimit(16), ['erpc']],
  traceRangeTooLarge: [errors.traceRangeTooLarge(100), ['erpc', 'ponder', 'envio']],
  traceTooLarge: [errors.traceTooLarge(1_000, 'option'), ['erpc', 'envio']],
  resultsTooLarge: [errors.resultsTooLarge(1_000, 'memory'), ['erpc', 'envio']],
} as const satisfies Record<Exclude<keyof typeof errors, 'isSizeError'>, unknown>

test('indexers and proxies split a query on each size error, and no library repeats it', () => {
  for (const [name, [{ error }, programs]] of Object.entries(CASES)) {
    const splitting = Object.entries(SPLITS).filter(([, pattern]) => pattern.test(error.message))
    assert.deepEqual(
      splitting.map(([program]) => program),
      programs,
      name,
    )
    assert.ok(errors.isSizeError(error.message), name)
    for (const [library, retries] of Object.entries(RETRIES))
      assert.ok(!retries(error), `${library}, ${name}`)
  }
})

test("Subsquid's pattern reads the suggested range, which is never empty", () => {
  const suggested = ({ message }: Error) =>
    /try with this block range \[(0x[0-9a-f]+), (0x[0-9a-f]+)]/i.exec(message)?.slice(1).map(Number)
  for (const [error] of [CASES.tooManyLogs, CASES.logsTooLarge, CASES.tooManyBlocks])
    assert.deepEqual(suggested(error), [16, 31])
  assert.deepEqual(suggested(errors.tooManyLogs(1, { from: 16, to: 15 })), [16, 16])
})

import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { checkParams } from '#ethereum/rpc/methods/check-params.ts'
import { RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { type Method, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { signatureOf } from '#ethereum/rpc/methods/signature.ts'
import type { RpcContext } from '#replica/rpc/view/rpc-context.ts'
import { complete } from '#base/lib/steps.ts'
import { isResumable } from '#replica/rpc/call/handler.ts'
import { createMethods } from './methods.ts'
import { TRACE_FORMATS, type TraceFormat } from '#ethereum/chain/trace-format.ts'

const VALID: Readonly<Record<string, unknown>> = {
  address: `0x${'11'.repeat(20)}`,
  block: 'latest',
  boolean: true,
  bytes: '0x',
  hash: `0x${'22'.repeat(32)}`,
  number: 'latest',
  quantity: '0x1',
  slot: '0x1',
}
const MISTAKES = [null, 1.5, '0xg', [-1], { maxFeePerBlobGas: '0x1' }, { input: '0x', data: 1, txIndex: 1 }]

const READ = new Error('the handler has read the chain')
/** Ends a handler as soon as it uses anything of its context. */
const unreadable = new Proxy(() => {}, { get: stop, apply: stop })

function contextOf(traceFormat: TraceFormat): RpcContext {
  const settings = new Proxy({}, { get: (_, key) => (key === 'traceFormat' ? traceFormat : stop()) })
  return new Proxy({}, { get: (_, key) => (key === 'settings' ? settings : unreadable) }) as RpcContext
}

function stop(): never {
  throw READ
}

function rejectionOf(run: () => unknown): unknown {
  try {
    run()
  } catch (error) {
    if (error instanceof RpcFailure) return error.error
  }
  return undefined
}

test('checkParams rejects exactly what each handler rejects before it reads the chain', () => {
  for (const [name, { handler }] of createMethods('test')) {
    const method = methodOf(name) as Method
    // Only a replica can read the cursor of a page.
    if (method.where !== 'replica' || name === 'drover_getLogs' || name === 'drover_getStateChanges') continue
    const valid: unknown[] = signatureOf(method).params.map(({ type, isList }) =>
      isList ? [] : (VALID[type] ?? {}),
    )
    const cases = [{}, valid, [...valid, 1]].concat(
      valid.flatMap((_, index) => [
        valid.slice(0, index),
        ...MISTAKES.map((mistake) => valid.with(index, mistake)),
        [...valid.slice(0, index), ...valid.slice(index).fill(1.5), 1],
      ]),
    )
    for (const format of TRACE_FORMATS)
      for (const params of cases)
        assert.deepEqual(
          rejectionOf(() => checkParams(name, params, format)),
          rejectionOf(() =>
            isResumable(handler)
              ? complete(handler(params, contextOf(format)))
              : handler(params, contextOf(format)),
          ),
          `${name} ${JSON.stringify(params)}`,
        )
  }
})

/** A worker thread that calls a contract on the thread's EVM, and reports its first poll or else the outcome. */
import { parentPort, workerData } from 'node:worker_threads'
import '#test/support/wasm.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { address, createWorld } from '#ethereum/evm/testing/world.ts'
import { callEvm } from '#ethereum/revm/evm.ts'

export interface Task {
  readonly code: Uint8Array
  /** If present, the thread reports `running` at this call of `pace`, or at the first that announces long work. */
  readonly reportAt?: number
}

const { code, reportAt } = workerData as Task
const { view, header, rules } = createWorld({ 2: { code } }, 'cancun')
const evm = callEvm()
let paces = 0
evm.bind(view, environmentOf(header, rules, 'call'), (work) => {
  if (++paces === reportAt || work === 'long') parentPort?.postMessage('running')
})
const call = { type: 0, from: address(1), to: address(2), gasPrice: 0n, value: 0n, nonce: 0n }
parentPort?.postMessage(evm.call({ ...call, gas: 1n << 60n, data: new Uint8Array(0) }))

/** A program that uses one library as its users do. `npm run test:chaos -- libraries` runs it at geth and at a gateway. */
import type { Hex } from 'viem'

export interface Task {
  /** `http://` or `ws://`. */
  readonly url: string
  readonly token: Hex
  readonly holder: Hex
  /** Of a transaction in block 2. */
  readonly hash: Hex
  /** Of a rich account that has no tokens and has sent nothing. */
  readonly key: Hex
}

/** Results by name. They are compared as JSON. */
export type Results = Record<string, unknown>

export interface User {
  /** While the chain stands still. One of the calls reverts. */
  read(task: Task): Promise<Results>
  /**
   * While the chain grows: approves 7 tokens for the holder, with nonce, gas and fees from the library. Waits for the
   * receipt, and for the event where the library can. No result depends on the block or the sender.
   */
  send(task: Task): Promise<Results>
}

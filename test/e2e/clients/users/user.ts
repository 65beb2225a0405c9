/**
 * The interface of a library compatibility workload: a program that uses one client library as an application
 * would. test/e2e/programs/libraries.e2e.test.ts runs each against geth and against a gateway.
 */
import type { Hex } from 'viem'

export interface Task {
  /** `http://` or `ws://`. */
  readonly url: string
  readonly token: Hex
  readonly holder: Hex
  /** The hash of a transaction in block 2. */
  readonly hash: Hex
  /** The private key of a funded account that has no tokens and has sent nothing. */
  readonly key: Hex
}

/** Results by name. They are compared as JSON. */
export type Results = Record<string, unknown>

export interface LibraryWorkload {
  /** Runs read calls while no blocks are produced. One of the calls reverts. */
  read(task: Task): Promise<Results>
  /**
   * Approves 7 tokens for the holder while the chain grows, letting the library choose nonce, gas and fees.
   * Waits for the receipt, and for the event if the library supports that. No result depends on the block or
   * the sender.
   */
  send(task: Task): Promise<Results>
}

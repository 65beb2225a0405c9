/** The checks without which a measurement would mean nothing: of responses, and of published frames. */
import assert from 'node:assert/strict'
import { isDeepStrictEqual } from 'node:util'
import type { Frame, Source } from '#ethereum/chain/block/frame.ts'
import type { RawResponse } from '#test/support/post-text.ts'
import { REVERTING_ID_MIN } from './requests.ts'

const EXCERPT = { before: 100, after: 300 }
const EXECUTION_REVERTED = 3

export interface ServerResponse extends RawResponse {
  readonly server: string
  /** Another execution client must have a result, but its fields and gas estimates are its own. */
  readonly mayDiffer?: true | undefined
}

export interface PublishedFrame extends Pick<Frame, 'level' | 'source'> {
  readonly number: number
}

/**
 * Compares the responses to one request with the first, which is geth's. The order of keys does not matter.
 *
 * @throws if a response differs, was forwarded, or is an error other than the revert that its id announces
 */
export function compareResponses(request: string, responses: readonly ServerResponse[]): void {
  const fail = (reason: string): never => assert.fail(`${reason}\nrequest: ${excerpt(request, 0)}`)
  const equal: Buffer[] = []
  let expected: unknown
  for (const { server, headers, body, mayDiffer } of responses) {
    if ('x-drover-forwarded' in headers) fail(`${server} forwarded the request`)
    if (equal.some((other) => other.equals(body))) continue
    const response = JSON.parse(body.toString())
    for (const item of [response].flat()) {
      const missing = missingFrom(item)
      if (missing !== undefined) fail(`${server} has no ${missing}: ${excerpt(JSON.stringify(item), 0)}`)
    }
    if (mayDiffer) continue
    expected ??= response
    if (!isDeepStrictEqual(response, expected))
      fail(`${server} differs from geth ${firstDifference(response, expected, '')}`)
    equal.push(body)
  }
}

/** @throws unless each block has a frame, and all its frames are from `source` and have a proven state root */
export function checkFrames(
  frames: readonly PublishedFrame[],
  blocks: readonly number[],
  source: Source,
): void {
  for (const frame of frames)
    assert.equal(frame.level, 'root', `block ${frame.number} has the level ${frame.level}`)
  for (const block of blocks) {
    const sources = new Set(frames.filter(({ number }) => number === block).map((frame) => frame.source))
    assert.deepEqual(
      [...sources],
      [source],
      `block ${block} has frames from [${[...sources]}], not from ${source}`,
    )
  }
}

function missingFrom(response: {
  readonly id?: number
  readonly result?: unknown
  readonly error?: { readonly code: number }
}): 'result' | 'revert' | undefined {
  const { id = 0, result = null, error } = response
  if (id >= REVERTING_ID_MIN) return error?.code === EXECUTION_REVERTED ? undefined : 'revert'
  return result === null ? 'result' : undefined
}

function firstDifference(actual: unknown, expected: unknown, path: string): string {
  if (isObject(actual) && isObject(expected))
    for (const key of Object.keys({ ...expected, ...actual }))
      if (!isDeepStrictEqual(actual[key], expected[key]))
        return firstDifference(actual[key], expected[key], `${path}.${key}`)
  const [found, wanted] = [actual, expected].map((value) => JSON.stringify(value) ?? 'nothing') as [
    string,
    string,
  ]
  let at = 0
  while (at < found.length && found[at] === wanted[at]) at++
  return `at ${path}: ${excerpt(found, at)} instead of ${excerpt(wanted, at)}`
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null
}

function excerpt(text: string, at: number): string {
  return text.slice(Math.max(0, at - EXCERPT.before), at + EXCERPT.after)
}

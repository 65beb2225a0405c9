/**
 * Sends one query to a cluster, and reads from the response headers at which head it was served and whether
 * it was forwarded to an execution client.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Hex } from '#lib/bytes.ts'
import type { BlockName } from '#test/e2e/geth/attached/rig.ts'
import { post } from '#test/support/json-rpc.ts'
import { parseExactly } from '#test/conformance/runner/judge.ts'
import type { Answer } from '#test/differential/deviations.ts'
import { batchText, type Request, requestText } from '#test/differential/requests.ts'
import { asAsked, placesOf, type Question, type Tag } from './question.ts'

export interface ClusterAnswer {
  readonly answer: Answer
  /** Undefined if the response does not report its head. */
  readonly head: BlockName | undefined
  /** The blocks that `safe` and `finalized` resolved to. A tag without a block is absent. */
  readonly marks: ReadonlyMap<Tag, BlockName>
  /** True if an execution client produced part of the response. */
  readonly isForwarded: boolean
  /** How often the cluster responded that the result is not available yet. */
  readonly waits: number
}

const NOT_YET = -32_005
const PATIENCE_MS = 250
const PATIENCE_TRIES = 120

/**
 * Sends the query as the last call of a batch. A batch is served at one block, so the calls before it reveal
 * what its tags resolve to.
 */
export async function askCluster(url: string, question: Question): Promise<ClusterAnswer> {
  const request = asAsked(question)
  const tags = marksOf(question)
  const ofTags = tags.map((tag): Request => ({ method: 'eth_getBlockByNumber', params: [tag, false] }))
  const text = tags.length === 0 ? requestText(request) : batchText([...ofTags, request])
  for (let waits = 0; ; waits++) {
    const response = await post(url, text)
    const said = parseExactly(await response.text())
    const answers = (Array.isArray(said) ? said : [said]) as Answer[]
    if (waits < PATIENCE_TRIES && answers.some(({ error }) => error?.code === NOT_YET)) {
      await sleep(PATIENCE_MS)
      continue
    }
    return {
      ...{ waits, head: headOf(response), marks: namedBy(tags, answers) },
      answer: answers.at(-1) as Answer,
      isForwarded: response.headers.has('x-drover-forwarded'),
    }
  }
}

export function marksOf(question: Question): Exclude<Tag, 'latest'>[] {
  const named = new Set(placesOf(question.params).map(({ names }) => names))
  return (['safe', 'finalized'] as const).filter((tag) => named.has(tag))
}

function namedBy(tags: readonly Tag[], answers: readonly Answer[]): ReadonlyMap<Tag, BlockName> {
  const marks = new Map<Tag, BlockName>()
  for (const [i, tag] of tags.entries()) {
    const block = answers[i]?.result as { readonly hash: Hex; readonly number: Hex } | undefined | null
    if (block) marks.set(tag, { hash: block.hash, number: Number(block.number) })
  }
  return marks
}

function headOf({ headers }: Response): BlockName | undefined {
  const [number, hash] = [headers.get('x-block-number'), headers.get('x-block-hash')]
  return number === null || hash === null ? undefined : { number: Number(number), hash: hash as Hex }
}

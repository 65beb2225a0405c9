/**
 * Anti-entropy between a master's copy of a set of findings (finding-set.ts) and that of a gateway or a replica,
 * which starts each exchange. Equal copies cost one small request. Otherwise the master lists its revisions, and a
 * second request carries the records that either side lacks.
 */
import type { FindingRecord, FindingSet } from './finding-set.ts'

/** The method of the requests. It is no valid JSON-RPC method name, so no caller can have it forwarded. */
export const SYNC_FINDINGS = 'findings.sync'
/** The most records that one request or response carries. Later exchanges carry the rest. */
const RECORDS_MAX = 256

/** The sets that a master keeps: that of the gateways' self-check, and that of the samples of portable calls. */
export const TOPICS = ['selfCheck', 'portable'] as const
export type Topic = (typeof TOPICS)[number]
export type FindingSets = Readonly<Record<Topic, FindingSet>>

export type SyncRequest = { readonly topic: Topic } & (
  | { readonly digest: number }
  | { readonly put: readonly FindingRecord[]; readonly get: readonly string[] }
)

export interface SyncResponse {
  /** The revision of each key, if the digests differ. */
  readonly revisions?: readonly (readonly [key: string, revision: number])[]
  readonly records?: readonly FindingRecord[]
}

/**
 * Exchanges findings with one master.
 *
 * @param request sends a request to the master, and resolves to its result, or to undefined if it fails
 */
export async function syncFindings<Evidence>(
  topic: Topic,
  own: FindingSet<Evidence>,
  request: (request: SyncRequest) => Promise<unknown>,
): Promise<void> {
  const { revisions } = ((await request({ topic, digest: own.digest })) ?? {}) as SyncResponse
  if (revisions === undefined) return

  const theirs = new Map(revisions)
  const put = [...own.records.values()].filter(({ key, revision }) => revision > (theirs.get(key) ?? 0))
  const wanted = revisions.filter(([key, revision]) => revision > (own.records.get(key)?.revision ?? 0))
  const get = wanted.slice(-RECORDS_MAX).map(([key]) => key)

  const { records = [] } = ((await request({ topic, put: put.slice(-RECORDS_MAX), get })) ??
    {}) as SyncResponse
  own.merge(records as FindingRecord<Evidence>[])
}

/** Serves one request of {@link syncFindings} at a master. */
export function serveFindings(sets: FindingSets, request: SyncRequest): SyncResponse {
  if (!TOPICS.includes(request.topic)) return {}
  const set = sets[request.topic]

  if ('digest' in request) {
    if (request.digest === set.digest) return {}
    return { revisions: [...set.records.values()].map(({ key, revision }) => [key, revision]) }
  }

  set.merge(request.put)
  return { records: request.get.flatMap((key) => set.records.get(key) ?? []) }
}

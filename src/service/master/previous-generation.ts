/** Reads the settings that a master carries over from the previous generation when it creates a new feed. */
import { readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import { generationPath } from '#service/options/datadir.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { RECORD_VERSIONS_WRITTEN } from '#cluster/net/versions.ts'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'
import { decodeState } from '#cluster/feed/fork-choice/machine-state.ts'
import { fromHex, utf8 } from '#base/lib/bytes.ts'
import { CHECKPOINT_FILE, decodeCheckpoint } from '#master/publish/checkpoint.ts'

/**
 * Returns the previous generation's format of `trace_*` responses, and its schema, which only `drover feed upgrade` may
 * raise. They are read from this master's checkpoint of that generation, the file with its saved view of the feed.
 * Returns neither if that file cannot be read.
 */
export function previousSettings(
  dataPath: string,
  generation: number,
): { traceFormat?: TraceFormat; schema?: number } {
  const path = join(generationPath(dirname(dataPath), generation - 1), CHECKPOINT_FILE)
  const checkpoint = ifPossible(() => decodeCheckpoint(readFileSync(path)))
  const body = checkpoint && decodeRecord(fromHex(checkpoint.state.generation)).body
  if (checkpoint === undefined || body?.kind !== 'generation') return {}

  const schema = Math.max(
    decodeState(utf8(checkpoint.state.machine)).state.schema,
    RECORD_VERSIONS_WRITTEN.from,
  )
  return { traceFormat: body.settings.traceFormat ?? 'reth', schema }
}

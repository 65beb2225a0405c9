/** Reads the settings that a master carries over from the previous generation when it creates a new feed. */
import { readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import { generationPath } from '#service/options/datadir.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'
import { fromHex } from '#base/lib/bytes.ts'
import { CHECKPOINT_FILE, decodeCheckpoint } from '#master/publish/checkpoint.ts'

/**
 * Returns the format of `trace_*` responses in the previous generation. It is read from this master's
 * checkpoint of that generation, the file with its saved view of the feed. Returns undefined if that file
 * cannot be read.
 */
export function previousTraceFormat(dataPath: string, generation: number): TraceFormat | undefined {
  const path = join(generationPath(dirname(dataPath), generation - 1), CHECKPOINT_FILE)
  const checkpoint = ifPossible(() => decodeCheckpoint(readFileSync(path)))
  const body = checkpoint && decodeRecord(fromHex(checkpoint.state.generation)).body
  if (body?.kind !== 'generation') return undefined
  return body.settings.traceFormat ?? 'reth'
}

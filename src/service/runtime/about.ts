/**
 * The description of itself that a process sends in the handshake of its `status` service: its release, its
 * clock and its cluster file. `drover doctor` compares these across the cluster.
 */
import { hash } from 'node:crypto'
import * as v from 'valibot'
import { tryReadText } from '#base/io/node/memory/cgroup.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { decodeUtf8Lossy } from '#base/lib/utf8-lossy.ts'
import { ownBuild } from './release.ts'

const aboutShape = v.object({
  release: v.pipe(v.string(), v.regex(/^[\w.+-]{1,64}$/)),
  wallMs: v.number(),
  /**
   * The digest of the cluster file as it is on disk now. The version that the process started with could
   * mislead, because a reload restarts only the processes that a change affects.
   */
  fileDigest: v.optional(v.string()),
})

export type About = v.InferOutput<typeof aboutShape>

/** Returns the function that encodes this process's description. `path` is that of its cluster file. */
export function describeSelf(path: string | undefined): () => Uint8Array {
  // Read the release only once, because an upgrade replaces the package while the process runs.
  const release = ownBuild()
  return () => {
    const about: About = { release, wallMs: Date.now(), fileDigest: path && digestOfFile(path) }
    return utf8(JSON.stringify(about))
  }
}

/** Parses another process's description. Returns undefined if it is malformed. */
export function parseAbout(bytes: Uint8Array): About | undefined {
  const parsed = v.safeParse(v.pipe(v.string(), v.parseJson(), aboutShape), decodeUtf8Lossy(bytes))
  return parsed.success ? parsed.output : undefined
}

/** Returns a digest of a file's text, or undefined if it cannot be read. */
export function digestOfFile(path: string): string | undefined {
  const text = tryReadText(path)
  return text === undefined ? undefined : hash('sha256', text)
}

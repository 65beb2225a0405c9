/** What a process says about itself in the handshake of its `status` service, for `drover doctor` to compare. */
import { hash } from 'node:crypto'
import * as v from 'valibot'
import { tryReadText } from '#base/io/node/memory/cgroup.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { decodeUtf8Lossy } from '#base/lib/utf8-lossy.ts'
import { ownBuild } from './release.ts'

const aboutShape = v.object({
  release: v.pipe(v.string(), v.regex(/^[\w.+-]{1,64}$/)),
  wallMs: v.number(),
  /** Of the cluster file as it is now, because a reload leaves running the processes that it does not concern. */
  fileDigest: v.optional(v.string()),
})

export type About = v.InferOutput<typeof aboutShape>

/** Returns the function that encodes this process's description. `path` is that of its cluster file. */
export function describeSelf(path: string | undefined): () => Uint8Array {
  const release = ownBuild() // now, because an upgrade replaces the package under a running process
  return () =>
    utf8(
      JSON.stringify({ release, wallMs: Date.now(), fileDigest: path && digestOfFile(path) } satisfies About),
    )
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

/**
 * Loads a gateway's API keys from a file or from the control store, and keeps them up to date. Their digests are
 * cached on disk, for a start while the store is down or the file is invalid.
 */
import { resolve } from 'node:path'
import * as v from 'valibot'
import type { ControlSettings } from '#service/control/open.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { type ApiKey, type ApiKeys, watchApiKeys, validateApiKey } from '#cluster/control/client/api-keys.ts'
import type { Revocation } from '#cluster/control/client/served-keys.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { readKeys, keysOptionError } from '#service/options/key-file.ts'
import { watchFiles } from '#service/watch-files.ts'

/** An entry of the cache: a key's name, and the key with its digest and limits. */
const entryShape = v.pipe(
  v.tuple([v.string(), v.unknown()]),
  v.check(([name, key]) => validateApiKey(name, key) === undefined),
)

const STALE_KEYS = 'Until the file is valid, a key that was removed from it still works'

type KeySettings = { readonly keys: string } & Partial<ControlSettings>

/**
 * Calls `onKeys` with the full set of API keys, at startup and after each change. Resolves once the first set
 * has been delivered.
 *
 * @throws Fault options/keys, options/control
 */
export async function followKeys(
  values: KeySettings,
  onKeys: (keys: ApiKeys) => void,
  runtime: Runtime,
): Promise<void> {
  if (values.keys !== 'control') return followFile(values, onKeys, runtime)
  if (values.control === undefined) throw keysOptionError('--keys control requires --control')

  const { CACHED_WAIT_MS, openControl, openControlCache } = await import('#service/control/open.ts')
  const settings = values as ControlSettings
  const cache = await openKeyCache(settings, runtime)
  const revocations = openControlCache<readonly Revocation[]>(
    { name: 'revoked-keys', shape: v.array(v.tuple([v.string(), v.number()])) },
    settings,
    runtime.log,
  )
  const control = openControl(settings, runtime.log)
  runtime.scope.defer(() => control.close())

  const firstUpdate = Promise.withResolvers<void>()
  const onUpdate = (keys: ApiKeys): void => {
    onKeys(keys)
    cache.write([...keys])
    firstUpdate.resolve()
  }

  const cached = cache.read()
  if (cached !== undefined) onKeys(new Map(cached))
  // Wait briefly for the store even if there is a cache, because a cached key may have been revoked since.
  const timer = cached && runtime.clock.after(CACHED_WAIT_MS, firstUpdate.resolve)

  runtime.scope.spawn('watch the API keys', (signal) =>
    watchApiKeys(onUpdate, { ...runtime, control, revocations }, signal),
  )
  await firstUpdate.promise
  timer?.cancel()
}

/** Follows a file of API keys. If it is invalid at the start, falls back to the cached keys, if there are any. */
async function followFile(
  values: KeySettings,
  onKeys: (keys: ApiKeys) => void,
  runtime: Runtime,
): Promise<void> {
  // The file's path takes the place of a store's address in the name of the cache. Only an explicit
  // `--control-cache-dir` enables this cache.
  const settings = { ...values, control: resolve(values.keys) } as ControlSettings
  const cache = values.controlCachePath === undefined ? undefined : await openKeyCache(settings, runtime)

  let isServing = false
  const load = (): void => {
    try {
      const keys = readKeys(values.keys)
      onKeys(keys)
      cache?.write([...keys])
    } catch (error) {
      if (!isServing || !(error instanceof Fault)) throw error
      throw keysOptionError(`${error.message}. ${STALE_KEYS}`)
    }
  }

  try {
    watchFiles({ paths: [values.keys], job: 'api-keys' }, load, runtime)
  } catch (error) {
    const cached = error instanceof Fault ? cache?.read() : undefined
    if (cached === undefined) throw error

    runtime.log.error('the file of API keys is rejected; using its last accepted version', {
      error: `${messageOf(error)}. ${STALE_KEYS}`,
    })
    onKeys(new Map(cached))
  }
  isServing = true
}

async function openKeyCache(settings: ControlSettings, { log }: Runtime) {
  const { openControlCache } = await import('#service/control/open.ts')
  return openControlCache<[string, ApiKey][]>(
    { name: 'keys', shape: v.array(entryShape), isStaleUnsafe: true },
    settings,
    log,
  )
}

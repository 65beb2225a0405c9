/**
 * Sets up access control for a gateway's public port: loads and watches the API keys and the HTTPS
 * certificate, and opens the audit log.
 */
import type { Runtime } from '#service/runtime/runtime.ts'
import { loadCertificate } from '#service/runtime/credentials/tls.ts'
import type { ApiKeys } from '#cluster/control/client/api-keys.ts'
import { Accounts } from '#gateway/auth/accounts.ts'
import { createAudit } from '#gateway/auth/audit.ts'
import { accessLimits } from '#gateway/auth/limits.ts'
import type { SharedLimits } from '#gateway/auth/shared-limits.ts'
import { declareUsageMetrics, type Usage } from '#gateway/rate-limit/usage.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import { parseCosts } from '#gateway/rate-limit/costs.ts'
import { createProblemLog } from '#base/io/logger.ts'
import { floorOf } from '#base/io/storage/disk-floor.ts'
import type { ServerCertificate } from '#base/io/net/http.ts'
import { messageOf } from '#base/lib/fault.ts'
import { openLineFile } from '#base/telemetry/node/line-file.ts'
import { followKeys } from './key-sources.ts'
import type { GatewayValues } from '#service/options/roles/gateway.ts'
import { watchFiles } from '#service/watch-files.ts'

/**
 * The inputs of access control. The main thread calls `openAccess`, and the workers get these inputs from it.
 */
export interface Access {
  /** Undefined without `--keys`. */
  readonly accounts: Accounts | undefined
  /** Set in a worker that shares the limits of API keys with other workers. */
  readonly sharedLimits?: SharedLimits | undefined
  /** Appends a line to the audit log. Undefined without `--audit-log`. */
  readonly appendAudit: ((line: string) => void) | undefined
  /** Returns the usage of each API key, by name. */
  usage(): Promise<Record<string, Usage>>
  /** Calls `onLoad` with the HTTPS certificate, if there is one, immediately and after each change. */
  watchCertificate(onLoad: (certificate: ServerCertificate) => void): void
}

/**
 * Opens the audit log and starts following the API keys. Resolves once the keys are loaded.
 *
 * @param onKeys called with all keys, at the start and after each change
 * @throws Fault options/*, disk/failed
 */
export async function openAccess(
  values: GatewayValues,
  { metrics, onKeys }: { readonly metrics: GatewayMetrics; readonly onKeys: (keys: ApiKeys) => void },
  runtime: Runtime,
): Promise<Access> {
  const { keys, adminPort, httpsCertPath, httpsKeyPath } = values
  const costs = parseCosts(values.costs, values.forwardMethods)
  const append = await openAuditLog(values, metrics, runtime)
  const audit = append && createAudit({ level: values.audit, costs }, { clock: runtime.clock, append })

  const accounts = keys === undefined ? undefined : new Accounts()
  if (accounts !== undefined) declareUsageMetrics(runtime.meter, () => accounts.usage())

  const setKeys = (table: ApiKeys): void => {
    for (const change of accounts?.set(table) ?? []) audit?.keyChanged(change)
    onKeys(table)
  }
  if (keys !== undefined) await followKeys({ ...values, keys }, setKeys, runtime)

  if (keys !== undefined && adminPort === undefined)
    runtime.log.warn(
      '/metrics and /status are unavailable: with --keys they are served only on --admin-port, which is not set',
    )

  return {
    accounts,
    appendAudit: append,
    usage: async () => accounts?.usage() ?? {},
    watchCertificate(onLoad) {
      const paths = [httpsCertPath, httpsKeyPath].filter((path) => path !== undefined)
      const load = (): void => onLoad(loadCertificate(httpsCertPath, httpsKeyPath))
      if (paths.length > 0) watchFiles({ paths, job: 'https-certificate' }, load, runtime)
    },
  }
}

/** Returns a function that appends a line to the audit log, or undefined without `--audit-log`. */
async function openAuditLog(
  { auditPath, auditBytesMax, freeDiskBytesMin }: GatewayValues,
  metrics: GatewayMetrics,
  { log, scope }: Runtime,
): Promise<Access['appendAudit']> {
  if (auditPath === undefined) return undefined

  const problemLog = createProblemLog(log, {
    job: 'audit-log',
    message: 'cannot write to the audit log; dropping lines',
    resolved: 'audit log writes resumed',
  })
  const file = await openLineFile(auditPath, {
    bytesMax: auditBytesMax,
    floorBytes: floorOf('auditLog', { freeDiskBytesMin }),
    queuedBytesMax: accessLimits.auditQueueBytesMax.value,
    onWritten: problemLog.resolved,
    onLost(lines, cause) {
      metrics.auditLinesDropped.add(lines)
      problemLog.report({ error: messageOf(cause) })
    },
  })

  scope.defer(file.flushed)
  return file.append
}

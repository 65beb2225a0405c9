/**
 * Selects the options that affect which head a replica reports at a feed position. A gateway uses only
 * replicas that agree on them.
 */
export function headOptions({
  serve,
  prove,
}: {
  readonly serve: 'eager' | 'verified'
  readonly prove: string
}): Readonly<Record<string, string>> {
  return serve === 'verified' ? { 'proof-level': prove, serve } : { serve: 'all' }
}

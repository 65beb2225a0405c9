/**
 * Bucket bounds for latency histograms, in seconds. They follow the E series of preferred numbers (IEC 60063), which
 * are round and almost geometric, so the relative error of a quantile is the same at every scale.
 */

const E12 = [1, 1.2, 1.5, 1.8, 2.2, 2.7, 3.3, 3.9, 4.7, 5.6, 6.8, 8.2]
const E6 = [1, 1.5, 2.2, 3.3, 4.7, 6.8]
/** The power of ten of the first bound, 10 µs. */
const FIRST_EXPONENT = -5

/**
 * The bounds for histograms without labels: 91 buckets up to 330 s, just above the longest timeout that can
 * be configured. Neighbouring bounds differ by at most 25 %, so any quantile estimate is within 25 % of the
 * true value.
 */
export const LATENCY_BUCKETS = boundsUpTo(330, E12)

/**
 * For histograms with a series for each method: 40 buckets up to 33 s, just above the default request
 * timeout. Neighbouring bounds differ by at most 50 %. The dashboard's estimate of a quantile is still within
 * 25 %, because it is moved towards the middle of its bucket until it is that close to both bounds
 * (cluster/status/model/traffic.ts).
 */
export const COARSE_LATENCY_BUCKETS = boundsUpTo(33, E6)

function boundsUpTo(maxSeconds: number, mantissas: readonly number[]): readonly number[] {
  const bounds: number[] = []
  for (let exponent = FIRST_EXPONENT; 10 ** exponent <= maxSeconds; exponent++)
    // Parse each bound from text, because the rounding error of a product would show in the `le` label.
    bounds.push(...mantissas.map((mantissa) => Number(`${mantissa}e${exponent}`)))
  return bounds.filter((bound) => bound <= maxSeconds)
}

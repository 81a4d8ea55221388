/**
 * Types for prom-client's registry, which is imported on its own because the whole package would use 12 MB more memory.
 */
declare module 'prom-client/lib/registry.js' {
  interface RegisteredMetric {
    name: string
    readonly type: string
    get(): Promise<{
      readonly name: string
      readonly help: string
      readonly type: string
      readonly values: readonly {
        readonly metricName?: string
        readonly labels: Readonly<Record<string, string>>
        readonly value: number
      }[]
    }>
  }
  export default class Registry {
    static readonly PROMETHEUS_CONTENT_TYPE: string
    static readonly OPENMETRICS_CONTENT_TYPE: string
    constructor(contentType: string)
    readonly contentType: string
    registerMetric(metric: RegisteredMetric): void
    metrics(): Promise<string>
  }
}

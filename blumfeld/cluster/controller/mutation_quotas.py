"""Enforces `controller_mutation_rate`, the quota on creating and deleting partitions (KIP-599).

Each quota has a token bucket. When the bucket is in debt, a request is rejected with THROTTLING_QUOTA_EXCEEDED; request
versions that predate this error are served anyway. In both cases the response contains a throttle time.

The quota applies only to requests that brokers forward for clients, not to internal or auto-created topics.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from blumfeld.cluster.controller.decision import ApiError
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.security.quotas.limits import Limit, Limits, QuotaKey
from blumfeld.security.quotas.meters import Meters
from blumfeld.security.quotas.rates import MS, TokenBucket, Window

if TYPE_CHECKING:
    from blumfeld.cluster.controller.context import ControllerContext
    from blumfeld.cluster.controller.settings import ControllerSettings
    from blumfeld.cluster.metadata.security import QuotaEntity

QUOTA_NAME: Final = "controller_mutation_rate"
FIRST_STRICT_VERSION: Final = {ApiKey.CREATE_TOPICS: 6, ApiKey.DELETE_TOPICS: 5, ApiKey.CREATE_PARTITIONS: 3}
"""The first version of each API that supports THROTTLING_QUOTA_EXCEEDED."""


class MutationQuota:
    """The mutation quota as it applies to one request (Kafka's `ControllerMutationQuota`)."""

    __slots__ = ("_bucket", "_now_ms", "_rate", "_strict", "throttle_ms")

    def __init__(self, bucket: TokenBucket, rate: float, now_ms: int, *, strict: bool) -> None:
        self._bucket = bucket
        self._rate = rate
        self._now_ms = now_ms
        self._strict = strict
        self.throttle_ms = 0
        """The throttle time to return to the client."""

    def record(self, partitions: int) -> ApiError | None:
        """Charge created or deleted partitions to the client's mutation quota.

        If the quota is already exceeded and the request version supports THROTTLING_QUOTA_EXCEEDED, return that error
        instead.
        """
        if self._strict:
            self.throttle_ms = self._bucket.throttle_ms(self._rate, self._now_ms)
            if self.throttle_ms:
                return ApiError.of(ErrorCode.THROTTLING_QUOTA_EXCEEDED)
        self._bucket.record(partitions, self._rate, self._now_ms)
        if not self._strict:
            self.throttle_ms = self._bucket.throttle_ms(self._rate, self._now_ms)
        return None


class MutationQuotaManager:
    """The mutation quotas and token buckets of all clients of the active controller."""

    def __init__(self, settings: ControllerSettings) -> None:
        window = Window(settings.mutation_samples, settings.mutation_sample_s * MS)
        self._buckets: Meters[QuotaKey, TokenBucket] = Meters(lambda: TokenBucket(window))
        self._quotas: Mapping[QuotaEntity, Mapping[str, float]] = {}
        self._limits = Limits(QUOTA_NAME, {})

    def for_request(
        self,
        key: ApiKey,
        context: ControllerContext,
        quotas: Mapping[QuotaEntity, Mapping[str, float]],
        now: float,
    ) -> MutationQuota | None:
        """Return the mutation quota for a request, or None if no quota applies."""
        if key not in FIRST_STRICT_VERSION or not context.forwarded:
            return None
        if quotas is not self._quotas:
            self._quotas, self._limits = quotas, Limits(QUOTA_NAME, quotas)
        limit: Limit | None = self._limits.find(context.principal.name, context.client_id)
        if limit is None:
            return None
        now_ms = int(now * MS)
        bucket = self._buckets.get_or_create(limit.quota_key, now_ms)
        return MutationQuota(bucket, limit.rate, now_ms, strict=context.api_version >= FIRST_STRICT_VERSION[key])

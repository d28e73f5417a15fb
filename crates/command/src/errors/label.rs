//! The error replies of the queries of time series by label. The last two are our own.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LabelError {
    #[error("ERR TSDB: failed parsing labels")]
    Expression,
    #[error("ERR TSDB: please provide at least one matcher")]
    NoMatcher,
    #[error("ERR TSDB: missing FILTER argument")]
    NoFilter,
    #[error("ERR TSDB: missing labels for filter argument")]
    EmptyFilter,
    #[error("ERR TSDB: cannot accept WITHLABELS and SELECT_LABELS together")]
    AllAndSelected,
    #[error("ERR TSDB: SELECT_LABELS should have at least 1 parameter")]
    NoneSelected,
    #[error("ERR TSDB: reached max size for SELECT_LABELS")]
    TooManySelected,
    #[error("ERR TSDB: GROUPBY should always come after filter")]
    GroupsBeforeFilter,
    #[error("ERR TSDB: GROUPBY is not allowed when multiple aggregators are specified")]
    GroupsOfSeveralAggregators,
    #[error("ERR TSDB: Invalid reducer type")]
    Reducer,
    #[error(
        "NOPERM TSDB: current user doesn't have read permission to one or more keys that match the specified filter"
    )]
    Unreadable,
    #[error("ERR TSDB: the query exceeds the limit of {max} {what}")]
    Limit { what: &'static str, max: usize },
    #[error("ERR TSDB: the query takes too long; select fewer series or a shorter range")]
    TooLong,
}

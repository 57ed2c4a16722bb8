//! Optimizer rules that correct the file scans in a physical plan, whether `files`, DataFusion or delta-rs planned them.
//!
//! Code map: `nan` prevents statistics from pruning rows with NaN, `int96` warns about truncated timestamps, and `frames` reads every frame
//! of a compressed file.

mod frames;
mod int96;
pub(crate) mod nan;

use std::sync::Arc;

use datafusion::{
    common::tree_node::{Transformed, TreeNode as _},
    config::ConfigOptions,
    datasource::{
        physical_plan::{FileScanConfig, ParquetSource},
        source::DataSourceExec,
    },
    error::Result,
    execution::SessionStateBuilder,
    physical_optimizer::{PhysicalOptimizerRule, optimizer::PhysicalOptimizer},
    physical_plan::ExecutionPlan,
};
use klamm_sql_core::Warnings;

/// Adds this module's physical optimizer rules to a session.
pub(crate) fn add_scan_rules(
    mut builder: SessionStateBuilder,
    warnings: &Arc<Warnings>,
) -> SessionStateBuilder {
    let rules = &mut builder.physical_optimizers().get_or_insert_with(PhysicalOptimizer::new).rules;
    rules.insert(0, Arc::new(ScanCorrectionRule::Statistics));
    rules.push(Arc::new(ScanCorrectionRule::Readers(Arc::clone(warnings))));
    builder
}

#[derive(Debug)]
enum ScanCorrectionRule {
    /// Removes the minimum and maximum of float columns from Parquet statistics. It runs before any rule that relies on statistics.
    Statistics,
    /// Adjusts the predicates and readers of the scans. It runs last, when the scans have their final predicates and projections.
    Readers(Arc<Warnings>),
}

impl ScanCorrectionRule {
    /// Returns the corrected scan, or `None` if the scan needs no change.
    fn corrected_scan(
        &self,
        scan: &FileScanConfig,
        options: &ConfigOptions,
    ) -> Result<Option<FileScanConfig>> {
        Ok(match (self, scan.file_source.downcast_ref::<ParquetSource>()) {
            (Self::Statistics, Some(_)) => nan::without_float_bounds(scan),
            (Self::Statistics, None) => None,
            (Self::Readers(warnings), Some(source)) => {
                let mut scan = scan.clone();
                let source = nan::with_nan_safe_predicate(source, options)?;
                scan.file_source = Arc::new(int96::with_int96_warnings(source, warnings));
                Some(scan)
            }
            (Self::Readers(_), None) => frames::with_multiframe_decompression(scan),
        })
    }
}

impl PhysicalOptimizerRule for ScanCorrectionRule {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        options: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let corrected = plan.transform_up(|node| {
            let scan =
                node.downcast_ref::<DataSourceExec>().and_then(|node| node.data_source().downcast_ref());
            Ok(match scan.map(|scan| self.corrected_scan(scan, options)).transpose()?.flatten() {
                Some(scan) => Transformed::yes(DataSourceExec::from_data_source(scan) as _),
                None => Transformed::no(node),
            })
        });
        Ok(corrected?.data)
    }

    fn name(&self) -> &str {
        match self {
            Self::Statistics => "scan_statistics",
            Self::Readers(_) => "scan_readers",
        }
    }

    fn schema_check(&self) -> bool {
        true
    }
}

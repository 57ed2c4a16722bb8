//! Geographic functions. Coordinates are in degrees, with longitude before latitude as in WKT and GeoJSON. Coordinates that are out of
//! range give NULL.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::Arc,
};

use datafusion::{
    arrow::{
        array::{Array as _, ArrayRef, AsArray as _, BooleanArray, Float64Array, StringArray},
        datatypes::DataType::{Boolean, Float64, Utf8},
    },
    common::{exec_datafusion_err, exec_err},
    error::Result,
    logical_expr::ScalarUDF,
};
use geo::{Contains as _, Coord, Distance as _, Geometry, Haversine, MultiPolygon, Point};
use wkt::TryFromWkt as _;

use super::{CallArguments, scalar_udf};

pub(super) fn geography_functions() -> [ScalarUDF; 5] {
    [
        scalar_udf(
            "geo_distance(lon1, lat1, lon2, lat2)",
            &[Float64, Float64, Float64, Float64],
            Float64,
            great_circle_distance,
        ),
        scalar_udf(
            "geo_contains(polygon, lon, lat)",
            &[Utf8, Float64, Float64],
            Boolean,
            area_contains_point,
        ),
        scalar_udf("geohash(lon, lat, length)", &[Float64, Float64, Float64], Utf8, encode_geohash),
        scalar_udf("geohash_lon(geohash)", &[Utf8], Float64, |call| geohash_center(call, |center| center.x)),
        scalar_udf("geohash_lat(geohash)", &[Utf8], Float64, |call| geohash_center(call, |center| center.y)),
    ]
}

fn valid_point(numbers: &[f64]) -> Option<Point> {
    (numbers[0].abs() <= 180.0 && numbers[1].abs() <= 90.0).then(|| Point::new(numbers[0], numbers[1]))
}

/// Returns the great-circle distance in meters.
fn great_circle_distance(call: &CallArguments) -> Result<ArrayRef> {
    let meters = call.map_numbers(0, |_, row| {
        Ok(valid_point(row).zip(valid_point(&row[2..])).map(|(from, to)| Haversine.distance(from, to)))
    })?;
    Ok(Arc::new(Float64Array::from(meters)))
}

fn area_contains_point(call: &CallArguments) -> Result<ArrayRef> {
    let texts = call.unexpanded_argument(0)?;
    let (texts, mut parsed) = (texts.as_string::<i32>(), HashMap::new());
    let inside = call.map_numbers(1, |row, numbers| {
        let row = row % texts.len();
        let Some(point) = valid_point(numbers).filter(|_| texts.is_valid(row)) else { return Ok(None) };
        let area = match parsed.entry(texts.value(row)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(parse_area(texts.value(row))?),
        };
        Ok(Some(area.contains(&point)))
    })?;
    Ok(Arc::new(BooleanArray::from(inside)))
}

fn parse_area(text: &str) -> Result<MultiPolygon> {
    // Reject a `GEOMETRYCOLLECTION` before parsing it: collections can nest without limit, and their parser is recursive.
    let parsed = Some(text)
        .filter(|text| !text.contains(['C', 'c']))
        .and_then(|text| Geometry::try_from_wkt_str(text).ok());
    match parsed {
        Some(Geometry::Polygon(polygon)) => Ok(polygon.into()),
        Some(Geometry::MultiPolygon(polygons)) => Ok(polygons),
        _ => exec_err!("geo_contains expects a POLYGON or a MULTIPOLYGON as WKT, and got '{text:.60}'"),
    }
}

fn encode_geohash(call: &CallArguments) -> Result<ArrayRef> {
    // The library wraps the eastern and northern edges around to the opposite ones. This margin is within the smallest cell.
    const MARGIN_DEGREES: f64 = 1e-9;
    let inside = |point: Point| Coord {
        x: point.x().min(180.0 - MARGIN_DEGREES),
        y: point.y().min(90.0 - MARGIN_DEGREES),
    };
    let hashes = call.map_numbers(0, |_, row| {
        let hash = valid_point(row).map(|point| geohash::encode(inside(point), row[2] as usize)).transpose();
        hash.map_err(|error| exec_datafusion_err!("geohash: {error}"))
    })?;
    Ok(Arc::new(StringArray::from(hashes)))
}

fn geohash_center(call: &CallArguments, part: fn(Coord) -> f64) -> Result<ArrayRef> {
    let center =
        |hash: Option<&str>| Some(part(geohash::decode(hash.filter(|hash| !hash.is_empty())?).ok()?.0));
    Ok(Arc::new(call.column(0)?.as_string::<i32>().iter().map(center).collect::<Float64Array>()))
}
